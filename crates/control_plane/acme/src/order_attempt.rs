//! One attempt to order a certificate, with the check whether its domains lead here.

use std::collections::BTreeSet;
use std::pin::pin;
use std::rc::Rc;
use std::time::SystemTime;

use futures_util::future::{Either, select};

use crate::acme_client::{AcmeError, RejectionKind};
use crate::certificate_resolver::{CertificateResolver, OrderAttempt, TaskOutcome};
use crate::challenge_solvers::{self, ChallengeSolver};
use crate::environment;
use crate::order_store::{OrderKey, OrderStore};
use crate::schedule::OrderState;
use crate::storage::IssuedCertificate;
use crate::x509_and_csr::generate_key;
use crate::{http01_self_check, order};

/// Starts one order attempt. It orders nothing if a certificate for its names arrives first; the
/// next scan then decides again.
pub(crate) fn run_order(
    resolver: Rc<CertificateResolver>,
    order_key: OrderKey,
    order_state: OrderState,
    replaced: Option<IssuedCertificate>,
    order_store: Rc<OrderStore>,
) -> impl Future<Output = TaskOutcome> {
    let known_chains = resolver.stored_chains(&order_key.1);
    run_attempt(resolver, order_key, known_chains, order_state, replaced, order_store)
}

async fn run_attempt(
    resolver: Rc<CertificateResolver>,
    order_key: OrderKey,
    known_chains: BTreeSet<String>,
    mut order_state: OrderState,
    replaced: Option<IssuedCertificate>,
    order_store: Rc<OrderStore>,
) -> TaskOutcome {
    if let Some(replaced) = &replaced
        && resolver.detect_ca_alias(replaced).await
    {
        return TaskOutcome::NotNeeded(order_key);
    }
    let mut self_check_failed = false;
    let outcome = {
        let order = pin!(try_order(
            &resolver,
            &order_key,
            &known_chains,
            &mut order_state,
            replaced.as_ref(),
            &order_store
        ));
        // The order does not wait for the self-check, because the network may not support
        // hairpinning.
        let look = pin!(passes_self_check(&resolver, &order_key));
        match select(order, look).await {
            Either::Right((leads_here, order)) => {
                self_check_failed = !leads_here;
                order.await
            }
            Either::Left((Err(refused @ AcmeError::Refused { .. }), look)) => {
                self_check_failed = !look.await;
                Err(refused)
            }
            Either::Left((outcome, _)) => outcome,
        }
    };
    let Some(outcome) = outcome.transpose() else { return TaskOutcome::NotNeeded(order_key) };
    let outcome = match outcome {
        Err(AcmeError::Refused { kind: RejectionKind::UnknownAccount, reason, .. }) => {
            // The CA was reset. The old account's orders are gone too.
            resolver.client.lock().await.take();
            resolver.has_lost_account.set(true);
            order_state.order = None;
            Err(AcmeError::unavailable(reason))
        }
        outcome => outcome,
    };
    TaskOutcome::Attempt(Box::new(OrderAttempt {
        order_key,
        pending_order: order_state.order,
        outcome,
        replaces: replaced,
        self_check_failed,
    }))
}

/// Returns `None` if a certificate has arrived that is not among `known_chains`.
async fn try_order(
    resolver: &CertificateResolver,
    order_key: &OrderKey,
    known_chains: &BTreeSet<String>,
    order_state: &mut OrderState,
    replaced: Option<&IssuedCertificate>,
    order_store: &OrderStore,
) -> Result<Option<IssuedCertificate>, AcmeError> {
    let settings = &resolver.settings;
    let solver = resolver.solver.as_ref().map_err(AcmeError::rejected)?;
    let client = resolver.get_or_create_client().await?;
    // Share the account first, because the challenge may reach another node. Only HTTP-01 responses
    // are derived from the account.
    order_store.share_account(&resolver.name, resolver.storage.account(&resolver.name)).await;
    if let ChallengeSolver::Http { .. } = solver {
        order_store.wait_for_account_readiness(&client.key.thumbprint()).await;
    }
    if let Some(stored) = &order_state.order
        && let Some(reason) = order::find_refusal(&client, stored).await?
    {
        let names = order_key.1.join(", ");
        tracing::info!(resolver = order_key.0, "discarding the stored order for {names}: {reason}");
        order_state.order = None;
    }
    let begun = match order_state.order.clone() {
        Some(begun) => begun,
        None => {
            let kind = settings.key_type.clone();
            let replaced = replaced.filter(|it| it.is_from_ca(&settings.ca_server));
            let key = match replaced.filter(|_| !order_state.needs_new_key) {
                // Traefik: renewals reuse the key.
                Some(replaced) => replaced.key.clone(),
                None => {
                    let made = environment::run_blocking(move || generate_key(&kind)).await;
                    made.map_err(AcmeError::rejected)?.map_err(AcmeError::rejected)?
                }
            };
            if !resolver.stored_chains(&order_key.1).is_subset(known_chains) {
                return Ok(None);
            }
            let replaces = replaced.and_then(|it| it.info.renewal_id.as_deref());
            let names = order_key.1.join(", ");
            tracing::info!(resolver = order_key.0, "ordering a certificate for {names}");
            let begun = order::create(&client, settings, &order_key.1, replaces, key).await?;
            order_state.order = Some(begun.clone());
            // Persist before the challenge, so that the order resumes after a restart.
            order_store.save(order_key, order_state).await;
            begun
        }
    };
    order::complete(&client, settings, solver, &order_key.1, &begun).await.map(Some)
}

/// Returns `true` if requests for the domains reach this proxy, or if that cannot be checked.
async fn passes_self_check(resolver: &CertificateResolver, order_key: &OrderKey) -> bool {
    let Ok(ChallengeSolver::Http { http, .. }) = &resolver.solver else { return true };
    challenge_solvers::wait_for_http_challenges(http, &order_key.1).await
        && http01_self_check::reaches_this_proxy(&order_key.1, http).await
}

/// Waits until domains that failed validation point here, at most until the next scheduled attempt.
pub(crate) async fn wait_until_reachable(
    resolver: Rc<CertificateResolver>,
    order_key: OrderKey,
    deadline: SystemTime,
) -> TaskOutcome {
    let time = deadline.duration_since(environment::now()).unwrap_or_default();
    let begin = async {
        let mut backoff = http01_self_check::BACKOFF;
        while !passes_self_check(&resolver, &order_key).await {
            tokio::time::sleep(backoff.next_delay()).await;
        }
    };
    match tokio::time::timeout(time, begin).await {
        Ok(()) => TaskOutcome::Reachable(order_key),
        Err(_) => TaskOutcome::Nothing,
    }
}
