//! The status of the certificate that clients get for a hostname.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use control::local_ca_names::issuing_resolver;
use control::{ControlPlaneState, IssuanceAdvice, IssuanceStatus, ManagedCertificateStatus};
use serde::Serialize;
use tls::{Certificate, CertificateInfo, ChainTrust};
use util::unix_seconds;

use crate::code::Code;
use crate::verdict::{OrderRef, State, Verdict, to_sentence};

/// The `certificate` field of a site.
#[derive(Clone, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct CertificateStatus<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    resolver: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    issuer: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub not_after: Option<String>,
    pub status: Arc<Verdict>,
}

/// Finds and evaluates certificates by hostname.
pub(crate) struct CertificateVerdicts<'a> {
    state: &'a ControlPlaneState,
    /// By domain, which may be a wildcard.
    orders_by_domain: HashMap<&'a str, &'a ManagedCertificateStatus>,
    now: i64,
    /// The time spent on validating chains.
    validation_time: Cell<Duration>,
    /// Set if the reader is a control node, which knows why this node lacks a certificate.
    pub(crate) defers_missing: bool,
    /// By the certificate and the order, which many hostnames may share.
    cache: RefCell<HashMap<Sources, CertificateStatus<'a>>>,
}

type Sources = (Option<*const CertificateInfo>, Option<*const ManagedCertificateStatus>, bool);

impl<'a> CertificateVerdicts<'a> {
    pub(crate) fn new(
        state: &'a ControlPlaneState,
        orders: &'a [ManagedCertificateStatus],
        now: SystemTime,
    ) -> Self {
        let by_name = |order: &'a ManagedCertificateStatus| {
            order.names.iter().map(move |name| (name.as_str(), order))
        };
        let orders = orders.iter().flat_map(by_name).collect();
        Self {
            state,
            orders_by_domain: orders,
            now: unix_seconds(now).cast_signed(),
            defers_missing: false,
            validation_time: Cell::default(),
            cache: RefCell::default(),
        }
    }

    /// `resolver` is the router's `certResolver`, which may be empty.
    pub(crate) fn for_hostname(&self, hostname: &str, resolver: &str) -> CertificateStatus<'a> {
        let wildcard = ["*.", hostname.split_once('.').unwrap_or_default().1].concat();
        let order = self
            .orders_by_domain
            .get(hostname)
            .or_else(|| self.orders_by_domain.get(&*wildcard))
            .copied();
        let certificate = self.state.runtime.certificates.as_ref().and_then(|store| {
            let covers = |name: &String| name == hostname || *name == wildcard;
            let default = || {
                store.configured_default().filter(|it| it.info().server_names.iter().any(covers))
            };
            store.find(hostname).or_else(default)
        });
        let served = certificate.map(|it| it.info());
        let status = |verdict| CertificateStatus {
            resolver: served.and_then(issuing_resolver).or(order.map(|order| &*order.resolver)),
            issuer: served.map(issuer),
            not_after: served.map(|info| util::rfc3339::format(info.not_after)),
            status: Arc::new(verdict),
        };
        let covers =
            |name: &String| [hostname, &wildcard].iter().any(|it| it.eq_ignore_ascii_case(name));
        let lacks_san =
            served.is_some_and(|it| covers(&it.common_name) && !it.sans.iter().any(covers));
        let key = (served.map(std::ptr::from_ref), order.map(std::ptr::from_ref), lacks_san);
        if let Some(known) = self.cache.borrow().get(&key) {
            return known.clone();
        }
        let Some(verdict) = self.evaluate(served, order) else {
            return status(self.missing_certificate_verdict(hostname, resolver));
        };
        let distrust = certificate.and_then(|it| self.check_trust(it, lacks_san));
        let verdict = match distrust.filter(|it| it.state > verdict.state) {
            Some(mut distrust) => {
                distrust.order = verdict.order;
                distrust
            }
            None => verdict,
        };
        self.cache.borrow_mut().entry(key).or_insert(status(verdict)).clone()
    }

    /// Returns why clients may reject a certificate whose own dates are right.
    fn check_trust(&self, certificate: &Certificate, lacks_san: bool) -> Option<Verdict> {
        if !certificate.is_chain_validated() {
            if self.validation_time.get() > VALIDATION_TIME_MAX {
                let cause = "The certificate chain has not been validated yet.";
                return Some(Verdict::new(State::Unchecked, Code::CertificateUnchecked, cause));
            }
            let start = Instant::now();
            certificate.validate_chain();
            self.validation_time.update(|time| time + start.elapsed());
        }
        chain_verdict(certificate, lacks_san, self.now)
    }

    fn evaluate(
        &self,
        served: Option<&CertificateInfo>,
        order: Option<&ManagedCertificateStatus>,
    ) -> Option<Verdict> {
        let validity = served.map(|info| check_validity(info, self.now));
        let Some(order) = order else { return validity };
        let mut verdict = Verdict::from_order(order);
        match validity {
            // The resolver has the certificate, but has not published it yet.
            None if verdict.state == State::Ok => return Some(pending_verdict()),
            None => {}
            Some(invalid) if invalid.state == State::Error => {
                verdict.cause = format!("{} {}", invalid.cause, verdict.cause).into();
                (verdict.state, verdict.code) = (State::Error, invalid.code);
            }
            Some(_) if verdict.state == State::Error => {
                verdict.cause = format!("Renewal failed. {}", verdict.cause).into();
                (verdict.state, verdict.code) = (State::Warning, Code::CertificateRenewalFailed);
            }
            Some(_) => {}
        }
        Some(verdict)
    }

    fn missing_certificate_verdict(&self, hostname: &str, resolver: &str) -> Verdict {
        if hostname == "*" {
            let cause = "The default site has no hostname, so no certificate is checked.";
            return Verdict::new(State::Unchecked, Code::CertificateUnchecked, cause);
        }
        if self.defers_missing {
            let cause = "The control node has sent no certificate.";
            return Verdict::new(State::Unchecked, Code::CertificateUnchecked, cause);
        }
        let resolvers = &self.state.static_configuration.certificates_resolvers;
        let mut acme = resolvers.values().filter_map(|resolver| resolver.acme.as_ref());
        if resolver.is_empty() && acme.any(|acme| acme.on_demand.is_some()) {
            let cause = "The certificate depends on on-demand TLS.";
            return Verdict::new(State::Unchecked, Code::CertificateOnDemand, cause);
        }
        // `ferrovia proxy` promises no more than that for a hostname that no CA would certify.
        if resolver.is_empty() && self.state.providers.iter().any(|it| &*it.name == "command") {
            let cause = "The certificate is self-signed. Browsers show a warning.";
            return Verdict::new(State::Unchecked, Code::CertificateSelfSigned, cause);
        }
        let cause = "No certificate matches the hostname, so browsers reject the connection.";
        let verdict = Verdict::new(State::Error, Code::CertificateMissing, cause);
        match resolver {
            "" => verdict.with_fix("Select a certificate resolver, or add a certificate."),
            _ => verdict
                .with_fix(format!("See Diagnostics for why `{resolver}` has not ordered one.")),
        }
    }
}

impl Verdict {
    /// Evaluates an ACME order, regardless of the certificate that is being served.
    pub fn from_order(order: &ManagedCertificateStatus) -> Self {
        let (mut verdict, next_try) = match &order.progress {
            IssuanceStatus::Ordering => return pending_verdict(),
            IssuanceStatus::Valid { .. } => {
                let cause = "The certificate renews automatically.";
                (Self::new(State::Ok, Code::CertificateValid, cause), None)
            }
            IssuanceStatus::Waiting { why, failure, next_try } => {
                (failed_order_verdict(why, failure.advice()), Some(next_try.clone()))
            }
            IssuanceStatus::Refused { why, next_try } => {
                (failed_order_verdict(why, None), Some(next_try.clone()))
            }
        };
        let (resolver, domains) = (order.resolver.clone(), order.names.clone());
        verdict.order = Some(Arc::new(OrderRef { resolver, domains, next_try }));
        verdict
    }
}

fn pending_verdict() -> Verdict {
    Verdict::new(State::Warning, Code::CertificatePending, "A certificate is being ordered.")
}

fn failed_order_verdict(reason: &str, advice: Option<IssuanceAdvice>) -> Verdict {
    let failed = |cause: String| Verdict::new(State::Error, Code::CertificateOrderFailed, cause);
    let Some(IssuanceAdvice { cause, fix }) = advice else {
        return failed(to_sentence(&format!("the certificate order failed: {reason}")));
    };
    let mut verdict = failed(to_sentence(&cause)).with_fix(to_sentence(&fix));
    verdict.detail = Some(reason.to_owned());
    verdict
}

fn chain_verdict(certificate: &Certificate, lacks_san: bool, now: i64) -> Option<Verdict> {
    let (chain, info) = (certificate.validate_chain(), certificate.info());
    let dated = |state, code, what: &str, time| {
        let cause = format!("A CA certificate in the chain {what} {}.", date(time));
        Verdict::new(state, code, cause).with_fix("Use your CA's current chain.")
    };
    let untrusted = |state, cause: &str, fix: &'static str| {
        Verdict::new(state, Code::CertificateUntrusted, cause.to_owned()).with_fix(fix)
    };
    let lifetime = chain.not_after.saturating_sub(chain.not_before);
    let expires_first = chain.not_after < info.not_after.min(now + warning_period(lifetime));
    Some(match &chain.trust {
        _ if chain.not_after < now => {
            dated(State::Error, Code::CertificateExpired, "expired on", chain.not_after)
        }
        _ if chain.not_before > now => dated(
            State::Error,
            Code::CertificateNotYetValid,
            "is not valid before",
            chain.not_before,
        ),
        ChainTrust::Invalid(reason) => {
            untrusted(State::Error, &to_sentence(reason), "Replace the certificate.")
        }
        _ if issuer(info).starts_with("(STAGING)") => untrusted(
            State::Warning,
            "The certificate is from a staging CA, which browsers do not trust.",
            "Remove the staging `caServer` from the resolver.",
        ),
        ChainTrust::Incomplete(missing) => untrusted(
            State::Warning,
            &format!("The certificate chain lacks the intermediate {missing}."),
            "Use the full chain. Many clients reject an incomplete one.",
        ),
        ChainTrust::SelfSigned => return None,
        _ if lacks_san => untrusted(
            State::Warning,
            "The hostname is only in the certificate's common name, which browsers ignore.",
            "Use a certificate that has it as a subject alternative name.",
        ),
        _ if expires_first => {
            dated(State::Warning, Code::CertificateExpiring, "expires on", chain.not_after)
        }
        ChainTrust::UnknownIssuer(name) => {
            let cause = format!("The issuer {name} is a private root or a missing intermediate.");
            Verdict::new(State::Unchecked, Code::CertificateUnknownIssuer, cause)
                .with_fix("Append the issuer's certificate to the certificate file.")
        }
        ChainTrust::System | ChainTrust::PrivateCa => return None,
    })
}

fn date(time: i64) -> String {
    util::rfc3339::format(time).split('T').next().unwrap_or_default().to_owned()
}

fn warning_period(lifetime: i64) -> i64 {
    (lifetime / 4).min(EXPIRY_WARNING_SECONDS_MAX)
}

/// Evaluates a certificate that nothing renews.
fn check_validity(info: &CertificateInfo, now: i64) -> Verdict {
    let verdict = |state, code, what: &str, time| {
        Verdict::new(state, code, format!("The certificate {what} {}.", date(time)))
    };
    let replace = "Replace the certificate, or select a certificate resolver.";
    if info.not_after < now {
        verdict(State::Error, Code::CertificateExpired, "expired on", info.not_after)
            .with_fix(replace)
    } else if info.not_before > now {
        verdict(State::Error, Code::CertificateNotYetValid, "is not valid before", info.not_before)
            .with_fix("Check this server's clock.")
    } else if info.not_after - now < warning_period(info.not_after - info.not_before) {
        verdict(State::Warning, Code::CertificateExpiring, "expires on", info.not_after)
            .with_fix(replace)
    } else if info.issuer_name == info.subject_name {
        let cause = "The certificate is self-signed. Only clients that trust it can connect.";
        Verdict::new(State::Unchecked, Code::CertificateSelfSigned, cause)
    } else {
        verdict(State::Ok, Code::CertificateValid, "is valid until", info.not_after)
    }
}

/// Returns the short name of a certificate's CA.
pub fn issuer(info: &CertificateInfo) -> &str {
    let name = &info.issuer_name;
    if name.organization.is_empty() { &name.common_name } else { &name.organization }
}

const EXPIRY_WARNING_SECONDS_MAX: i64 = 30 * 86_400;
/// Per evaluation. Thousands of new chains take several.
const VALIDATION_TIME_MAX: Duration = Duration::from_millis(500);
