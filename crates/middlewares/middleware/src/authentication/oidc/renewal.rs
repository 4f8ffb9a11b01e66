//! Token refresh and sliding expiry.

use std::sync::Arc;
use std::time::Duration;

use auth::openid::{TokenRequestError, TokenSet};
use auth::{UserSession, unix_now};

use super::Oidc;

/// Outcome of refreshing a session.
pub(super) enum Renewal {
    Same,
    /// The session changed and must be written.
    New,
    Over,
}

/// How long a request waits for a refresh while the old tokens are still valid.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(1);
/// Seconds for which a session outlives its tokens while the identity provider is unavailable.
pub(super) const OUTAGE_GRACE_SECONDS: u64 = 3600;
/// Maximum number of missed refreshes to catch up on: enough for five-minute tokens during the hour
/// for which results are cached.
const RENEWALS_MAX: usize = 16;

impl Oidc {
    /// Refreshes the tokens and extends a sliding session.
    pub(super) async fn renew_session(&self, session: &mut Arc<UserSession>) -> Renewal {
        let (plan, now) = (&self.sessions.settings, unix_now());
        let mut renewal = Renewal::Same;
        for _ in 0..RENEWALS_MAX {
            match self.renew_tokens(session, now).await {
                Renewal::Same => break,
                Renewal::New => renewal = Renewal::New,
                Renewal::Over => return Renewal::Over,
            }
            // Otherwise these are cached tokens from another request, which may be stale too.
            if session.tokens_issued_at >= now {
                break;
            }
        }
        // Rewriting the cookie on every response would be too expensive.
        let is_due = now.saturating_sub(session.written_at) >= (plan.lifetime_seconds / 50).max(1);
        if plan.is_sliding && is_due {
            Arc::make_mut(session).expires_at = now.saturating_add(plan.lifetime_seconds);
            renewal = Renewal::New;
        }
        renewal
    }

    async fn renew_tokens(&self, session: &mut Arc<UserSession>, now: u64) -> Renewal {
        let plan = &self.sessions.settings;
        let is_expired = session.tokens_expire_at > 0 && now >= session.tokens_expire_at;
        if !self.sessions.can_refresh(session) {
            return if is_expired && plan.expires_with_tokens {
                Renewal::Over
            } else {
                Renewal::Same
            };
        }
        let life = session.tokens_expire_at.saturating_sub(session.tokens_issued_at) as f64;
        if now < session.tokens_issued_at + (life * plan.refresh_fraction) as u64 {
            return Renewal::Same;
        }
        match self.request_token_refresh(session, is_expired).await {
            Some(Ok(tokens)) => {
                self.sessions.apply_tokens(Arc::make_mut(session), &tokens);
                Renewal::New
            }
            Some(Err(TokenRequestError::Away(_))) | None
                if now < session.tokens_expire_at + OUTAGE_GRACE_SECONDS =>
            {
                Renewal::Same
            }
            // Keep using unexpired tokens: another node may already have refreshed them.
            _ if !is_expired => Renewal::Same,
            _ => Renewal::Over,
        }
    }

    /// Refreshes the tokens. Returns `None` on a timeout while the old tokens are still valid.
    async fn request_token_refresh(
        &self,
        session: &UserSession,
        is_expired: bool,
    ) -> Option<Result<Arc<TokenSet>, TokenRequestError>> {
        let refreshing = self.provider.refresh(&session.refresh_token, session.tokens_issued_at);
        let refreshed = match is_expired {
            true => refreshing.await,
            false => tokio::time::timeout(REFRESH_TIMEOUT, refreshing).await.ok()?,
        };
        if let Err(error) = &refreshed {
            self.log_token_error(error);
        }
        let is_same = |tokens: &Arc<TokenSet>| {
            let subject = tokens.claims.get_str("sub");
            subject.is_empty() || session.subject.is_empty() || subject == session.subject
        };
        Some(refreshed.and_then(|tokens| match is_same(&tokens) {
            true => Ok(tokens),
            false => Err(TokenRequestError::Refused(
                "refreshed tokens belong to a different subject".to_owned(),
            )),
        }))
    }
}
