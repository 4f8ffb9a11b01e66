//! Which of several revocation lists applies, compared with `openssl verify`.

use std::process::Command;

use super::revocation::{options, presenting};
use super::*;

/// A root, an intermediate that issues the client's certificate, and a retired key of the latter.
struct Pki(TempDir);

const AKI: &str = "authorityKeyIdentifier=keyid";
const POINT: &str = "fullname=URI:http://ca.test/1";
const REVOKED: &str = "keyCompromise";

impl Pki {
    fn new(client_extensions: &str) -> Option<Self> {
        testkit::require_program("openssl")?;
        let pki = Self(TempDir::new("tls"));
        pki.0.write("number", "01\n");
        pki.0.write(
            "req",
            format!(
                "[req]\ndistinguished_name=dn\n[dn]\n[ca]\nbasicConstraints=critical,CA:true\n\
             [leaf]\nbasicConstraints=CA:false\n{client_extensions}\n"
            ),
        );
        for (name, arguments) in [
            ("root", "/CN=root -extensions ca"),
            ("retired", "/CN=team -extensions ca"),
            ("team", "/CN=team -extensions ca -CA root.pem -CAkey root.key"),
            ("ann", "/CN=ann -extensions leaf -CA team.pem -CAkey team.key -set_serial 7"),
        ] {
            pki.openssl(&format!(
                "req -x509 -config req -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes \
                 -keyout {name}.key -out {name}.pem -subj {arguments}"
            ))
            .expect("a certificate");
        }
        Some(pki)
    }

    fn openssl(&self, arguments: &str) -> Option<String> {
        let mut command = Command::new("openssl");
        let output = command
            .args(arguments.split(' '))
            .current_dir(self.0.path_string(""))
            .output()
            .unwrap();
        output.status.success().then(|| String::from_utf8(output.stdout).unwrap())
    }

    /// Issues a list in `year`. It contains the client unless `reason` is empty.
    fn list(&self, ca: &str, year: u32, extensions: &str, reason: &str) -> String {
        let entry = format!("R\t490101000000Z\t010101000000Z,{reason}\t07\tunknown\t/CN=ann\n");
        self.0.write("index", if reason.is_empty() { "" } else { &entry });
        self.0.write(
            "ca",
            format!(
                "[c]\ndatabase=index\ncrlnumber=number\ndefault_md=sha256\n[e]\n{extensions}\n"
            ),
        );
        self.openssl(&format!(
            "ca -gencrl -config ca -name c -crlexts e -cert {ca}.pem -keyfile {ca}.key \
             -crl_lastupdate {year}0101000000Z -crl_nextupdate 29990101000000Z"
        ))
        .expect("a list")
    }

    fn scoped(&self, scope: &str, reason: &str) -> String {
        self.list(
            "team",
            2010,
            &format!("issuingDistributionPoint=critical,@p\n[p]\n{scope}"),
            reason,
        )
    }

    /// Expects the same result from OpenSSL and from a handshake.
    #[track_caller]
    fn check(&self, lists: &[&str], expected: bool) {
        self.check_handshake(lists, expected);
        let verify =
            "verify -crl_check_all -CRLfile all -CAfile root.pem -untrusted team.pem ann.pem";
        assert_eq!(self.openssl(verify).is_some(), expected, "openssl");
    }

    /// Tries both orders of the lists, with the intermediate configured and only presented.
    #[track_caller]
    fn check_handshake(&self, lists: &[&str], expected: bool) {
        let read = |name: &str| std::fs::read_to_string(self.0.path_string(name)).unwrap();
        let (root, team) = (read("root.pem"), read("team.pem"));
        let ann = TestCertificate {
            certificate: read("ann.pem") + &team,
            key: read("ann.key"),
            der: Vec::new(),
        };
        let client = presenting(&ann, "VersionTLS13");
        for bundle in [lists.iter().rev().copied().collect::<String>(), lists.concat()] {
            let file = self.0.write("all", bundle + &self.list("root", 2010, AKI, ""));
            for authorities in [vec![&*root], vec![&*root, &*team]] {
                let built =
                    build_server_config(&options(&authorities, &[&file]), no_certificates(), HTTP);
                let is_admitted =
                    built.is_ok_and(|(server, _)| handshake(&client, "a.org", &server).is_ok());
                assert_eq!(is_admitted, expected, "{} CAs", authorities.len());
            }
        }
    }
}

#[test]
fn partitioned_crl_requires_matching_distribution_point() {
    for (points, expected) in [
        (String::new(), false),
        ("crlDistributionPoints=URI:http://ca.test/2".to_owned(), false),
        ("crlDistributionPoints=URI:http://ca.test/2,URI:http://ca.test/1".to_owned(), true),
        (format!("crlDistributionPoints=p\n[p]\n{POINT}\nreasons=keyCompromise"), false),
        (format!("crlDistributionPoints=p\n[p]\n{POINT}\nCRLissuer=dirName:n\n[n]\nCN=x"), false),
    ] {
        let Some(pki) = Pki::new(&points) else { return };
        pki.check(&[&pki.scoped(POINT, "")], expected);
        pki.check(&[&pki.scoped(POINT, REVOKED)], false);
    }
}

#[test]
fn client_is_rejected_if_a_partial_crl_revokes_it_or_no_complete_crl_exists() {
    let Some(pki) = Pki::new("") else { return };
    let complete = pki.list("team", 2005, AKI, "");
    pki.check(&[&pki.scoped("onlyuser=true", "")], true);
    for scope in [POINT, "onlyCA=true", "onlysomereasons=keyCompromise", "indirectCRL=true"] {
        pki.check(&[&pki.scoped(scope, "")], false);
        pki.check(&[&pki.scoped(scope, ""), &complete], true);
        pki.check_handshake(&[&pki.scoped(scope, REVOKED), &complete], false);
    }
    let delta = |reason| pki.list("team", 2010, "2.5.29.27=critical,ASN1:INTEGER:1", reason);
    pki.check_handshake(&[&delta("")], false);
    pki.check(&[&delta("removeFromCRL"), &complete], true);
    pki.check_handshake(&[&delta(REVOKED), &complete], false);
}

#[test]
fn crl_signed_by_retired_key_is_ignored() {
    let Some(pki) = Pki::new("") else { return };
    for (extensions, year) in [(AKI, 2005), (AKI, 2015), ("", 2005)] {
        let retired = |reason| pki.list("retired", year, extensions, reason);
        pki.check(&[&retired("")], false);
        pki.check(&[&retired(REVOKED), &pki.list("team", 2010, extensions, "")], true);
        pki.check(&[&retired(""), &pki.list("team", 2010, extensions, REVOKED)], false);
    }
}

#[test]
fn corrupt_crl_does_not_fall_back_to_older_one() {
    let Some(pki) = Pki::new("") else { return };
    for extensions in [AKI, ""] {
        let mut der =
            pem::parse(pki.list("team", 2015, extensions, REVOKED)).unwrap().into_contents();
        *der.last_mut().unwrap() ^= 1;
        let damaged = pem::encode(&pem::Pem::new("X509 CRL", der));
        pki.check(&[&damaged, &pki.list("team", 2010, extensions, "")], false);
    }
}

#[test]
fn only_newer_valid_crl_lifts_certificate_hold() {
    let Some(pki) = Pki::new("") else { return };
    let hold = pki.list("team", 2005, AKI, "certificateHold");
    let empty = |year| pki.list("team", year, AKI, "");
    pki.check(&[&hold, &empty(2010)], true);
    pki.check(&[&hold, &empty(2002)], false);
    pki.check(&[&hold, &pki.scoped(POINT, "")], false);
    pki.check(&[&hold, &empty(2900)], false);
    pki.check(&[&empty(2900)], false);
}
