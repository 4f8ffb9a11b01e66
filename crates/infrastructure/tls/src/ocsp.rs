//! OCSP requests and responses (RFC 6960), for stapling.

use aws_lc_rs::digest::{self, SHA1_FOR_LEGACY_USE_ONLY, digest};
use rustls::pki_types::CertificateDer;
use x509_parser::asn1_rs::{Any, FromDer};
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::ParsedExtension;
use yasna::{ASN1Error, ASN1ErrorKind, ASN1Result, BERReader, DERWriterSeq, Tag};

use crate::Certificate;
use crate::algorithms::PROVIDER;
use crate::certificate::parse;

/// The status of a certificate in an OCSP response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OcspResponse {
    pub status: OcspStatus,
    /// Unix seconds.
    pub this_update: i64,
    /// Unix seconds. `None` means that newer information is always available.
    pub next_update: Option<i64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OcspStatus {
    Good,
    Revoked,
    Unknown,
}

/// Why an OCSP response cannot be stapled.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum OcspError {
    #[error("malformed response ({0:?})")]
    Malformed(#[from] ASN1Error),
    #[error("the responder {}", status_text(*.0))]
    Unsuccessful(i64),
    #[error("the issuer's certificate is missing")]
    MissingIssuer,
    #[error("{0}")]
    InvalidChain(String),
    #[error("it is not signed by the certificate's issuer or by a valid responder of it")]
    UntrustedSigner,
    #[error("it is about another certificate")]
    OtherCertificate,
}

impl Certificate {
    /// Returns the URLs of the certificate's OCSP responders.
    pub fn ocsp_responders(&self) -> Vec<String> {
        let Ok(leaf) = parse(&self.chain()[0]) else { return Vec::new() };
        let extensions = leaf.extensions().iter();
        let access = extensions.filter_map(|extension| match extension.parsed_extension() {
            ParsedExtension::AuthorityInfoAccess(access) => Some(access),
            _ => None,
        });
        let ocsp = access
            .flat_map(|access| access.iter())
            .filter(|it| it.access_method.to_id_string() == OCSP_OID)
            .filter_map(|it| match it.access_location {
                x509_parser::extensions::GeneralName::URI(url) => Some(url.to_owned()),
                _ => None,
            });
        ocsp.collect()
    }

    /// Builds an OCSP request. Returns `None` if the chain lacks the issuer's certificate.
    pub fn ocsp_request(&self) -> Option<Vec<u8>> {
        let leaf = parse(self.chain().first()?).ok()?;
        let issuer = parse(self.chain().get(1)?).ok()?;
        let hash = |bytes: &[u8]| digest(&SHA1_FOR_LEGACY_USE_ONLY, bytes);
        let id = |writer: &mut DERWriterSeq<'_>| {
            writer.next().write_sequence(|algorithm| {
                algorithm.next().write_der(SHA1_OID);
                algorithm.next().write_null();
            });
            writer.next().write_bytes(hash(leaf.issuer().as_raw()).as_ref());
            let key = &issuer.public_key().subject_public_key.data;
            writer.next().write_bytes(hash(key).as_ref());
            let serial = leaf.raw_serial();
            let mut number = vec![2, u8::try_from(serial.len()).unwrap_or_default()];
            number.extend(serial);
            writer.next().write_der(&number);
        };
        // OCSPRequest, TBSRequest, the list of requests, Request, CertID.
        Some(encode_der_sequence(|request| {
            request.next().write_sequence(|request| {
                request.next().write_sequence(|list| {
                    list.next().write_sequence(|request| request.next().write_sequence(id));
                });
            });
        }))
    }

    /// Parses an OCSP response, and verifies that it covers this certificate and comes from its
    /// issuer.
    ///
    /// # Errors
    /// Returns why the response is invalid.
    pub fn verify_ocsp_response(&self, response: &[u8]) -> Result<OcspResponse, OcspError> {
        let basic = yasna::parse_der(response, decode_basic_response)??;
        check_lengths(&basic)?;
        let signed = yasna::parse_der(&basic, SignedData::decode)?;
        let issuer = self.chain().get(1).ok_or(OcspError::MissingIssuer)?;
        let signer_expiry = match signed.is_signed_by(issuer) {
            true => i64::MAX,
            false => signed.delegated_responder_expiry(issuer).ok_or(OcspError::UntrustedSigner)?,
        };
        let leaf = parse(&self.chain()[0]).map_err(OcspError::InvalidChain)?;
        let issuer = parse(issuer).map_err(OcspError::InvalidChain)?;
        let all = yasna::parse_der(&signed.content, decode_single_responses)?;
        let own = all.into_iter().find(|(id, _)| id.identifies(&leaf, &issuer));
        let (_, response) = own.ok_or(OcspError::OtherCertificate)?;
        // Clients reject a stapled response once the certificate of its signer has expired.
        let next_update = response.next_update.map(|end| end.min(signer_expiry));
        Ok(OcspResponse { next_update, ..response })
    }
}

fn status_text(status: i64) -> &'static str {
    match status {
        1 => "returned malformedRequest",
        2 => "returned internalError",
        3 => "returned tryLater",
        _ => "rejected the request",
    }
}

/// Checks that each element fits into its parent. `yasna` overflows when it skips an element of a
/// huge length, and then panics or reads the same bytes forever.
fn check_lengths(der: &[u8]) -> ASN1Result<()> {
    let mut unchecked = vec![der];
    while let Some(mut rest) = unchecked.pop() {
        while !rest.is_empty() {
            let (next, element) =
                Any::from_der(rest).map_err(|_| ASN1Error::new(ASN1ErrorKind::Invalid))?;
            if element.header.is_constructed() {
                unchecked.push(element.data);
            }
            rest = next;
        }
    }
    Ok(())
}

fn encode_der_sequence(content: impl FnOnce(&mut DERWriterSeq<'_>)) -> Vec<u8> {
    yasna::construct_der(|writer| writer.write_sequence(content))
}

/// A signed structure. Certificates and OCSP responses start with the same fields.
struct SignedData {
    content: Vec<u8>,
    algorithm: Vec<u8>,
    signature: Vec<u8>,
    certificates: Vec<Vec<u8>>,
}

impl SignedData {
    fn decode(reader: BERReader<'_, '_>) -> ASN1Result<Self> {
        reader.read_sequence(|reader| {
            let content = reader.next().read_der()?;
            let algorithm = reader.next().read_tagged_der()?.value().to_vec();
            let (signature, _) = reader.next().read_bitvec_bytes()?;
            let certificates = reader.read_optional(|reader| {
                let list =
                    |reader: BERReader<'_, '_>| reader.collect_sequence_of(|it| it.read_der());
                reader.read_tagged(Tag::context(0), list)
            })?;
            let certificates = certificates.unwrap_or_default();
            Ok(Self { content, algorithm, signature, certificates })
        })
    }

    fn is_signed_by(&self, signer: &CertificateDer<'_>) -> bool {
        let Ok(signer) = webpki::EndEntityCert::try_from(signer) else { return false };
        let known = PROVIDER.signature_verification_algorithms.all.iter();
        let mut matching = known.filter(|it| it.signature_alg_id().as_ref() == self.algorithm);
        matching.any(|it| signer.verify_signature(*it, &self.content, &self.signature).is_ok())
    }

    /// Returns when the certificate of the delegated responder expires, in Unix seconds. `None`:
    /// the signer is no valid responder of `issuer` (RFC 6960, 4.2.2.2).
    fn delegated_responder_expiry(&self, issuer: &CertificateDer<'_>) -> Option<i64> {
        let parsed_issuer = parse(issuer).ok()?;
        self.certificates.iter().find_map(|der| {
            let certificate = CertificateDer::from(der.as_slice());
            let parsed = parse(&certificate).ok()?;
            let is_delegate = parsed.extended_key_usage().ok()??.value.ocsp_signing
                && parsed.validity().is_valid()
                && parsed.issuer().as_raw() == parsed_issuer.subject().as_raw()
                && self.is_signed_by(&certificate)
                && yasna::parse_der(der, Self::decode)
                    .is_ok_and(|signed| signed.is_signed_by(issuer));
            is_delegate.then(|| parsed.validity().not_after.timestamp())
        })
    }
}

/// Identifies the certificate that a status is about (RFC 6960, 4.1.1).
struct CertId {
    /// The hash algorithm's identifier and its parameters, in DER.
    algorithm: Vec<u8>,
    issuer_name_hash: Vec<u8>,
    issuer_key_hash: Vec<u8>,
    serial: Vec<u8>,
}

impl CertId {
    fn decode(reader: &mut yasna::BERReaderSeq<'_, '_>) -> ASN1Result<Self> {
        Ok(Self {
            algorithm: reader.next().read_tagged_der()?.value().to_vec(),
            issuer_name_hash: reader.next().read_bytes()?,
            issuer_key_hash: reader.next().read_bytes()?,
            serial: reader.next().read_tagged_der()?.value().to_vec(),
        })
    }

    /// Serial numbers are unique only for one issuer, and a responder may serve several.
    fn identifies(&self, leaf: &X509Certificate<'_>, issuer: &X509Certificate<'_>) -> bool {
        let known = [(SHA1_OID, &SHA1_FOR_LEGACY_USE_ONLY), (SHA256_OID, &digest::SHA256)];
        known.into_iter().any(|(id, algorithm)| {
            let key = &issuer.public_key().subject_public_key.data;
            self.algorithm.starts_with(id)
                && self.serial == leaf.raw_serial()
                && self.issuer_name_hash == digest(algorithm, leaf.issuer().as_raw()).as_ref()
                && self.issuer_key_hash == digest(algorithm, key).as_ref()
        })
    }
}

/// Extracts the `BasicOCSPResponse`, or the responder's error status.
fn decode_basic_response(reader: BERReader<'_, '_>) -> ASN1Result<Result<Vec<u8>, OcspError>> {
    reader.read_sequence(|reader| {
        let status = reader.next().read_enum()?;
        let response = reader.read_optional(|reader| {
            reader.read_tagged(Tag::context(0), |reader| {
                reader.read_sequence(|reader| {
                    reader.next().read_oid()?;
                    reader.next().read_bytes()
                })
            })
        })?;
        Ok(response.filter(|_| status == 0).ok_or(OcspError::Unsuccessful(status)))
    })
}

/// Parses the statuses in a response, each with its certificate ID.
fn decode_single_responses(reader: BERReader<'_, '_>) -> ASN1Result<Vec<(CertId, OcspResponse)>> {
    reader.read_sequence(|reader| {
        reader.read_optional(|it| it.read_tagged(Tag::context(0), |version| version.read_i64()))?;
        let _responder = reader.next().read_der()?;
        let _produced = reader.next().read_generalized_time()?;
        let all = reader
            .next()
            .collect_sequence_of(|reader| reader.read_sequence(decode_single_response))?;
        let _extensions = reader.read_optional(|it| it.read_der())?;
        Ok(all)
    })
}

fn decode_single_response(
    reader: &mut yasna::BERReaderSeq<'_, '_>,
) -> ASN1Result<(CertId, OcspResponse)> {
    let id = reader.next().read_sequence(CertId::decode)?;
    let status = match reader.next().read_tagged_der()?.tag().tag_number {
        0 => OcspStatus::Good,
        1 => OcspStatus::Revoked,
        _ => OcspStatus::Unknown,
    };
    let seconds =
        |reader: BERReader<'_, '_>| Ok(reader.read_generalized_time()?.datetime().unix_timestamp());
    let this_update = seconds(reader.next())?;
    let next_update =
        reader.read_optional(|reader| reader.read_tagged(Tag::context(0), seconds))?;
    let _extensions = reader.read_optional(|it| it.read_der())?;
    Ok((id, OcspResponse { status, this_update, next_update }))
}

const OCSP_OID: &str = "1.3.6.1.5.5.7.48.1";
/// The DER OID of SHA-1, the only hash that all responders support (RFC 5019, 2.1.1).
const SHA1_OID: &[u8] = &[6, 5, 0x2b, 0x0e, 3, 2, 0x1a];
const SHA256_OID: &[u8] = &[6, 9, 0x60, 0x86, 0x48, 1, 0x65, 3, 4, 2, 1];

#[cfg(test)]
mod tests {
    use std::fs;
    use std::process::Command;

    use proptest::prelude::*;
    use rcgen::{CertificateParams, CustomExtension, ExtendedKeyUsagePurpose, date_time_ymd};
    use testkit::temp_dir::TempDir;

    use super::*;
    use crate::certificates::CertificateStore;
    use crate::testing::{TestCa, config_entry, params};

    /// A certificate of an authority with a responder, and the files that OpenSSL answers from.
    fn example(directory: &TempDir) -> std::sync::Arc<Certificate> {
        issued_by(&TestCa::new("Example"), directory)
    }

    fn issued_by(authority: &TestCa, directory: &TempDir) -> std::sync::Arc<Certificate> {
        let mut params = params(&["www.example"]);
        params.serial_number = Some(vec![0x90, 1, 2, 3].into());
        let access = encode_der_sequence(|list| {
            list.next().write_sequence(|access| {
                access.next().write_der(&[6, 8, 0x2b, 6, 1, 5, 5, 7, 0x30, 1]);
                let url = b"http://ocsp.example/";
                access.next().write_tagged_implicit(Tag::context(6), |url_writer| {
                    url_writer.write_ia5_string(std::str::from_utf8(url).unwrap());
                });
            });
        });
        let oid = [1, 3, 6, 1, 5, 5, 7, 1, 1];
        params.custom_extensions.push(CustomExtension::from_oid_content(&oid, access));
        let issued = authority.sign(&params);
        directory.write("ca.pem", authority.pem());
        directory.write("ca.key", authority.key_pem());
        let chain = format!("{}{}", issued.certificate, authority.pem());
        let tls = config::dynamic::TlsConfiguration {
            certificates: vec![config_entry(&chain, &issued.key)],
            ..Default::default()
        };
        let (certificates, problems) = CertificateStore::load(&tls, None);
        assert!(problems.is_empty(), "{problems:?}");
        let certificate = certificates.iter().next().unwrap();
        std::sync::Arc::clone(certificate)
    }

    /// Lets OpenSSL answer a request. A line of its index is a state, two days, the serial number, a file and a name.
    fn answered(directory: &TempDir, request: &[u8], line: &str) -> Vec<u8> {
        signed_by("ca", directory, request, line)
    }

    /// `signer` is the name of the files with the responder's certificate and key.
    fn signed_by(signer: &str, directory: &TempDir, request: &[u8], line: &str) -> Vec<u8> {
        fs::write(directory.path_string("request"), request).unwrap();
        directory.write("index", line);
        let file = |name: &str| directory.path_string(name);
        let mut command = Command::new("openssl");
        command.args(["ocsp", "-index", &file("index"), "-CA", &file("ca.pem"), "-ndays", "7"]);
        command.args(["-rsigner", &file(&format!("{signer}.pem"))]);
        command.args(["-rkey", &file(&format!("{signer}.key"))]);
        command.args(["-reqin", &file("request"), "-respout", &file("answer")]);
        let output = command.output().expect("OpenSSL runs");
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        fs::read(file("answer")).unwrap()
    }

    #[test]
    fn openssl_responder_statuses_are_parsed() {
        let Some(_) = testkit::require_program("openssl") else { return };
        let directory = TempDir::new("tls");
        let certificate = example(&directory);
        assert_eq!(certificate.ocsp_responders(), ["http://ocsp.example/"]);
        let request = certificate.ocsp_request().expect("a request");
        let status = |line: &str| {
            let response = answered(&directory, &request, line);
            certificate.verify_ocsp_response(&response).map(|response| {
                assert_eq!(response.next_update, Some(response.this_update + 7 * 86_400));
                response.status
            })
        };
        assert_eq!(status("V\t400101000000Z\t\t90010203\tunknown\t/CN=x\n"), Ok(OcspStatus::Good));
        let revoked = "R\t400101000000Z\t260101000000Z\t90010203\tunknown\t/CN=x\n";
        assert_eq!(status(revoked), Ok(OcspStatus::Revoked));
        assert_eq!(status("V\t400101000000Z\t\t77\tunknown\t/CN=x\n"), Ok(OcspStatus::Unknown));
    }

    #[test]
    fn response_with_wrong_signer_or_try_later_is_rejected() {
        let Some(_) = testkit::require_program("openssl") else { return };
        let (directory, other) = (TempDir::new("tls"), TempDir::new("tls"));
        let (certificate, stranger) = (example(&directory), example(&other));
        let line = "V\t400101000000Z\t\t90010203\tunknown\t/CN=x\n";
        let response = answered(&other, &stranger.ocsp_request().unwrap(), line);
        assert!(stranger.verify_ocsp_response(&response).is_ok());
        let refused = certificate.verify_ocsp_response(&response).unwrap_err().to_string();
        assert!(refused.contains("not signed by"), "{refused}");
        let later =
            certificate.verify_ocsp_response(&[0x30, 3, 0x0a, 1, 3]).unwrap_err().to_string();
        assert_eq!(later, "the responder returned tryLater");
    }

    const VALID: &str = "V\t400101000000Z\t\t90010203\tunknown\t/CN=x\n";

    #[test]
    fn the_same_serial_number_of_another_issuer_is_rejected() {
        let Some(_) = testkit::require_program("openssl") else { return };
        let directory = TempDir::new("tls");
        let certificate = example(&directory);
        let request = certificate.ocsp_request().unwrap();
        // The request ends with the two hashes of 22 bytes each and a serial number of 7.
        let (name_hash, key_hash) = (request.len() - 30, request.len() - 8);
        for position in [name_hash, key_hash] {
            let mut other = request.clone();
            other[position] ^= 1;
            let read = certificate.verify_ocsp_response(&answered(&directory, &other, VALID));
            assert_eq!(read, Err(OcspError::OtherCertificate));
        }
    }

    #[test]
    fn a_delegated_responder_needs_a_valid_certificate_of_the_issuer() {
        let Some(_) = testkit::require_program("openssl") else { return };
        let (directory, authority) = (TempDir::new("tls"), TestCa::new("Example"));
        let certificate = issued_by(&authority, &directory);
        let request = certificate.ocsp_request().unwrap();
        let is_accepted = |issuer: &TestCa, change: fn(&mut CertificateParams)| {
            let mut params = params(&["ocsp.example"]);
            params.extended_key_usages = vec![ExtendedKeyUsagePurpose::OcspSigning];
            change(&mut params);
            let responder = issuer.sign(&params);
            directory.write("responder.pem", &responder.certificate);
            directory.write("responder.key", &responder.key);
            certificate
                .verify_ocsp_response(&signed_by("responder", &directory, &request, VALID))
                .is_ok()
        };
        assert!(is_accepted(&authority, |_| {}));
        assert!(!is_accepted(&authority, |it| it.not_after = date_time_ymd(2020, 1, 1)));
        assert!(!is_accepted(&authority, |it| it.not_before = date_time_ymd(3000, 1, 1)));
        assert!(!is_accepted(&authority, |it| it.extended_key_usages.clear()));
        assert!(!is_accepted(&authority, |it| {
            it.extended_key_usages = vec![ExtendedKeyUsagePurpose::Any];
        }));
        assert!(!is_accepted(&TestCa::new("Example"), |_| {}));
        assert!(!is_accepted(&authority.issue_intermediate("Below"), |_| {}));
        assert!(!is_accepted(&authority.with_name("Other"), |_| {}));
    }

    #[test]
    fn corrupt_ocsp_response_is_rejected_or_yields_the_original_status() {
        let Some(_) = testkit::require_program("openssl") else { return };
        let directory = TempDir::new("tls");
        let certificate = example(&directory);
        let request = certificate.ocsp_request().unwrap();
        let line = "V\t400101000000Z\t\t90010203\tunknown\t/CN=x\n";
        let response = answered(&directory, &request, line);
        let mut runner = proptest::test_runner::TestRunner::deterministic();
        let change = (0..response.len(), 1..=255_u8);
        runner
            .run(&change, |(position, difference)| {
                let mut changed = response.clone();
                changed[position] ^= difference;
                // Some bytes lie outside what is signed, such as the names of its sender.
                let read = certificate.verify_ocsp_response(&changed);
                prop_assert!(read.is_err() || read == certificate.verify_ocsp_response(&response));
                prop_assert!(certificate.verify_ocsp_response(&response[..position]).is_err());
                Ok(())
            })
            .unwrap();
    }

    #[test]
    fn element_length_that_overflows_is_an_error() {
        let certificate = example(&TempDir::new("tls"));
        let element = |tag: u8, content: &[u8]| [&[tag, content.len() as u8], content].concat();
        // Skipping this element wraps around to its own start.
        let huge = [&[0x30, 0x88][..], &(-10_i64).to_be_bytes()].concat();
        let certificates = element(0xa0, &element(0x30, &huge));
        let after_signature = [&[0x30, 0, 0x30, 0, 3, 1, 0][..], &certificates].concat();
        for fields in [huge, after_signature] {
            let body = [SHA1_OID, &element(4, &element(0x30, &fields))].concat();
            let success = [&[0x0a, 1, 0][..], &element(0xa0, &element(0x30, &body))].concat();
            let response = element(0x30, &success);
            assert!(matches!(yasna::parse_der(&response, decode_basic_response), Ok(Ok(_))));
            assert!(certificate.verify_ocsp_response(&response).is_err());
        }
    }

    #[test]
    fn mutated_response_cannot_change_revoked_status() {
        let Some(_) = testkit::require_program("openssl") else { return };
        let directory = TempDir::new("tls");
        let certificate = example(&directory);
        let line = "R\t400101000000Z\t260101000000Z\t90010203\tunknown\t/CN=x\n";
        let valid = answered(&directory, &certificate.ocsp_request().unwrap(), line);
        let expected = certificate.verify_ocsp_response(&valid).unwrap();
        for mutant in testkit::mutation::mutants(&valid, 1000) {
            assert!(
                certificate.verify_ocsp_response(&mutant).ok().is_none_or(|it| it == expected),
                "{mutant:?}"
            );
        }
        // A faulty responder signs malformed content, so mutate that behind the signature check.
        let signed = yasna::parse_der(&valid, decode_basic_response).unwrap().unwrap();
        let content = yasna::parse_der(&signed, SignedData::decode).unwrap().content;
        for mutant in testkit::mutation::mutants(&content, 10_000) {
            let read = yasna::parse_der(&mutant, decode_single_responses);
            assert!(read.is_err() || !content.starts_with(&mutant), "{mutant:?}");
        }
    }
}
