//! The annotations of one Ingress that apply to its whole host.

use std::rc::Rc;

use config::static_config::KubernetesIngressNginx as Settings;

use super::hosts::{Host, Ingress};
use crate::object_store::object_id;

impl Host {
    /// Takes the host-wide annotations from the Ingresses that name the host, oldest first.
    ///
    /// A rejected Ingress still restricts the host, or breaking it would open the other paths. If
    /// another namespace had the host first, it restricts only its own namespace's paths.
    pub(super) fn apply_annotations(&mut self, settings: &Settings, ingresses: &[Rc<Ingress>]) {
        for ingress in ingresses {
            let object = &ingress.object;
            let is_host_wide = !ingress.is_rejected || was_first(ingress, ingresses);
            if self.server_snippet.is_empty() && is_host_wide && settings.allow_snippet_annotations
            {
                self.server_snippet =
                    object.nginx_annotation("server-snippet").unwrap_or_default().to_owned();
            }
            if ingress.asks_for_certificate() {
                let own = self.client_tls_by_namespace.entry(object.namespace.clone());
                choose_client_tls(own.or_default(), ingress);
                if is_host_wide {
                    choose_client_tls(&mut self.client_tls_ingress, ingress);
                }
            }
        }
        self.fallback_client_tls = self.choose_fallback_client_tls(ingresses);
        let first_with = |has: fn(&Ingress) -> bool| {
            ingresses.iter().find(|ingress| !ingress.is_rejected && has(ingress)).cloned()
        };
        if self.client_tls_ingress.is_none() {
            self.client_tls_ingress =
                first_with(|ingress| ingress.object.nginx_annotation("ssl-protocols").is_some());
        }
        if !self.name.is_empty() {
            self.passthrough_ingress =
                first_with(|ingress| ingress.object.nginx_flag("ssl-passthrough") == Some(true));
        }
    }

    /// A missing Secret of a newcomer or a rejected Ingress closes only its own namespace's paths.
    fn choose_fallback_client_tls(&self, ingresses: &[Rc<Ingress>]) -> Option<Rc<Ingress>> {
        let chosen = self.client_tls_ingress.as_ref()?;
        if !chosen.is_rejected && was_first(chosen, ingresses) {
            return Some(Rc::clone(chosen));
        }
        let is_candidate = |other: &&Rc<Ingress>| {
            other.asks_for_certificate()
                && !other.is_rejected
                && other.object.namespace != chosen.object.namespace
        };
        ingresses.iter().find(is_candidate).cloned()
    }

    /// Returns `true` if client certificates would deny plain HTTP requests too.
    pub(super) fn checks_certificate_subject(&self) -> bool {
        let mut ingresses = self.client_tls_by_namespace.values().flatten();
        ingresses.any(|ingress| ingress.object.nginx_annotation("auth-tls-match-cn").is_some())
    }
}

impl Ingress {
    pub(super) fn asks_for_certificate(&self) -> bool {
        self.object.nginx_annotation("auth-tls-secret").is_some()
    }

    /// Returns `true` if `other` is this Ingress, or only names its Secret, which it requires.
    pub(super) fn covers_client_tls_of(&self, other: &Self) -> bool {
        let secret = |ingress: &Self| {
            let (object, written) =
                (&ingress.object, ingress.object.nginx_annotation("auth-tls-secret")?);
            let (namespace, name) = written.split_once('/').unwrap_or((&object.namespace, written));
            Some(object_id(namespace, name))
        };
        let narrows = ["auth-tls-match-cn", "auth-tls-verify-depth"].iter().any(|name| {
            let own = other.object.nginx_annotation(name);
            own.is_some() && own != self.object.nginx_annotation(name)
        });
        self.object.id == other.object.id
            || secret(self) == secret(other) && self.requires_certificate() && !narrows
    }

    pub(super) fn requires_certificate(&self) -> bool {
        let verify = self.object.nginx_annotation("auth-tls-verify-client");
        !matches!(verify, Some("off" | "optional" | "optional_no_ca"))
    }
}

/// Returns `true` unless another namespace has served the host before that of the Ingress named it.
fn was_first(ingress: &Ingress, all: &[Rc<Ingress>]) -> bool {
    let is_own = |other: &&Rc<Ingress>| other.object.namespace == ingress.object.namespace;
    let own = all.iter().find(is_own).map(|first| &first.object.created_at);
    let foreign = all.iter().find(|other| !is_own(other) && !other.is_rejected);
    foreign.is_none_or(|foreign| own <= Some(&foreign.object.created_at))
}

/// The oldest Ingress decides. A rejected one yields to an accepted one that is as strict.
fn choose_client_tls(chosen: &mut Option<Rc<Ingress>>, newer: &Rc<Ingress>) {
    let yields = |older: &Rc<Ingress>| {
        let is_as_strict = newer.requires_certificate() || !older.requires_certificate();
        older.is_rejected && !newer.is_rejected && is_as_strict
    };
    if chosen.as_ref().is_none_or(yields) {
        *chosen = Some(Rc::clone(newer));
    }
}
