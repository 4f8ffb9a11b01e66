//! Evaluates templates and built-in variables.

use std::time::UNIX_EPOCH;

use bytes::{BufMut, Bytes, BytesMut};
use header_list::cookie;
use http::header::SET_COOKIE;
use http::{HeaderName, HeaderValue};
use telemetry::RequestId;

use super::request_headers::{forwarded_value, is_forwardable_header};
use super::request_variables::{
    find_argument, find_pair_value, hostname, put_display, write_header_values, write_stateless,
};
use super::state::{Captures, Run};
use crate::template::{HeaderTemplate, Part, Template, Variable};
use crate::uri::escape_header_value;

impl Run<'_> {
    pub(super) fn evaluate(&mut self, template: &Template) -> Bytes {
        match &template.parts[..] {
            [] => Bytes::new(),
            [Part::Text(text)] => text.clone(),
            [Part::Variable(Variable::Uri)] => self.state.current.uri.clone(),
            _ => self.build_bytes(|run, out| run.write_template(template, out)),
        }
    }

    pub(super) fn evaluate_bool(&mut self, template: &Template) -> bool {
        !matches!(&self.evaluate(template)[..], b"" | b"0")
    }

    pub(super) fn evaluate_header(&mut self, template: &HeaderTemplate) -> HeaderValue {
        match template {
            HeaderTemplate::Constant(value) => value.clone(),
            // The shortcut below notes no inputs.
            HeaderTemplate::Dynamic(template) if self.state.inputs.is_some() => {
                escape_header_value(self.evaluate(template))
            }
            HeaderTemplate::Dynamic(template) => forwarded_value(template, self.exchange)
                .unwrap_or_else(|| escape_header_value(self.evaluate(template))),
        }
    }

    pub(super) fn write_template(&mut self, template: &Template, out: &mut BytesMut) {
        template.parts.iter().for_each(|part| self.write_part(part, out));
    }

    pub(super) fn write_part(&mut self, part: &Part, out: &mut BytesMut) {
        self.state.has_failed |=
            self.state.variable_depth > DEPTH_MAX || out.len() > VALUE_BYTES_MAX;
        match part {
            _ if self.state.has_failed => {}
            Part::Text(text) => out.put_slice(text),
            Part::Capture(number) => out.put_slice(self.capture_group(*number)),
            Part::Variable(variable) => {
                self.state.variable_depth += 1;
                self.write_variable(variable, out);
                self.state.variable_depth -= 1;
            }
        }
    }

    pub(super) fn capture_group(&mut self, number: usize) -> &[u8] {
        if let Some(tracker) = &mut self.state.inputs {
            tracker.on_capture_read();
        }
        let captures = self.state.current.captures.as_mut();
        captures.and_then(|it| it.group(self.server, number)).unwrap_or_default()
    }

    pub(super) fn write_variable(&mut self, variable: &Variable, out: &mut BytesMut) {
        if let Some(tracker) = &mut self.state.inputs {
            tracker.on_read(variable);
        }
        let (request, connection) = (&self.exchange.request, &self.exchange.connection);
        let current = &self.state.current;
        match variable {
            Variable::Defined(index) => self.write_defined_variable(*index, out),
            Variable::Header(name) => self.write_request_header(name, out),
            Variable::SentHeader(name) => {
                write_header_values(self.exchange.response.headers.iter(), name, out)
            }
            Variable::UpstreamHeader(name) => {
                write_header_values(current.upstream_headers.iter(), name, out)
            }
            Variable::RequestLine => {
                let target = String::from_utf8_lossy(&self.state.request_uri);
                let version = util::version_text(request.version);
                put_display(out, format_args!("{} {target} {version}", request.method));
            }
            Variable::ContentLength => {
                if let Some(length) = self.state.body.length() {
                    put_display(out, length);
                }
            }
            Variable::RealRoot if current.real_root.is_none() => self.write_root(out),
            Variable::DocumentRoot => self.write_root(out),
            Variable::Filename => self.write_filename(out),
            Variable::ScriptName => {
                if !self.write_split_path(1, out) {
                    out.put_slice(&self.state.current.uri);
                }
                if let (Some(index), true) = (&self.settings().fastcgi_index, out.ends_with(b"/")) {
                    out.put_slice(index.as_bytes());
                }
            }
            Variable::PathInfo => _ = self.write_split_path(2, out),
            Variable::ForwardedFor => {
                let start = out.len();
                self.write_request_header("x-forwarded-for", out);
                out.put_slice(if out.len() > start { b", " } else { b"" });
                out.put_slice(connection.peer_ip.as_bytes());
            }
            Variable::InvalidReferer => {
                out.put_slice(if self.check_referer_cached() { b"" } else { b"1" })
            }
            Variable::RequestId => {
                let id = self.exchange.record.request_id.get_or_insert_with(RequestId::random);
                out.put_slice(id.as_str().as_bytes());
            }
            Variable::Status => {
                put_display(
                    out,
                    current.error_status.unwrap_or(self.exchange.response.status).as_u16(),
                );
            }
            Variable::Milliseconds => {
                let now = (self.state.clock)().duration_since(UNIX_EPOCH).unwrap_or_default();
                put_display(out, format_args!("{}.{:03}", now.as_secs(), now.subsec_millis()));
            }
            other => match self.variable_bytes(other) {
                Some(value) => out.put_slice(value),
                None => _ = write_stateless(other, self.exchange, out),
            },
        }
    }

    /// Returns the value of a variable that the interpreter holds and that needs no formatting.
    fn variable_bytes(&self, variable: &Variable) -> Option<&[u8]> {
        let current = &self.state.current;
        let upstream =
            || current.upstream.map(|(block, at)| &self.server.blocks[block].upstreams[at]);
        Some(match variable {
            Variable::Argument(name) => find_argument(&current.args, name)?,
            Variable::UpstreamCookie(name) => {
                let cookies = current.upstream_headers.get_all(SET_COOKIE);
                find_pair_value(cookies.filter_map(|it| cookie::split(it).next()), name)?
            }
            Variable::Uri => &current.uri,
            Variable::Args => &current.args,
            Variable::IsArgs if !current.args.is_empty() => b"?",
            Variable::RequestUri => &self.state.request_uri,
            Variable::Method => self.state.method.as_str().as_bytes(),
            Variable::Host if !self.hostname().is_empty() => return None,
            Variable::Host | Variable::ServerName => {
                self.server.server_names.first()?.trim_start_matches('.').as_bytes()
            }
            Variable::TransferEncoding if self.state.body.is_chunked() => b"chunked",
            Variable::RealRoot => current.real_root.as_ref()?.as_bytes(),
            Variable::ProxyHost => upstream()?.host.as_bytes(),
            Variable::ProxyPort => match upstream()?.address.rsplit_once(':')? {
                (_, port) if port.parse::<u16>().is_ok() => port.as_bytes(),
                (start, _) if start.starts_with("https") => b"443",
                _ => b"80",
            },
            Variable::CacheStatus => current.cache_status.as_ref()?.as_bytes(),
            Variable::UpstreamStatus => current.upstream_status.as_ref()?.as_str().as_bytes(),
            _ => return None,
        })
    }

    pub(super) fn hostname(&self) -> &[u8] {
        hostname(&self.exchange.request)
    }

    fn write_request_header(&self, name: &str, out: &mut BytesMut) {
        let headers = self.exchange.request.headers.iter();
        let is_candidate = |it: &HeaderName| {
            it.as_str().len() == name.len()
                && is_forwardable_header(it, self.settings(), self.state.trusts_peer)
        };
        write_header_values(headers.filter(|(it, _)| is_candidate(it)), name, out);
    }

    /// Writes a group of `fastcgi_split_path_info`. Returns `false` if it does not match.
    fn write_split_path(&mut self, group: usize, out: &mut BytesMut) -> bool {
        let Some(pattern) = self.settings().split_path_pattern else { return false };
        let current = &mut self.state.current;
        current.path_info_captures.take_if(|it| it.pattern != pattern || it.subject != current.uri);
        if current.path_info_captures.is_none() {
            let subject = current.uri.clone();
            let groups = (!self.test_regex(pattern, &subject)).then(Vec::new);
            self.state.current.path_info_captures = Some(Captures { pattern, subject, groups });
        }
        let split = self.state.current.path_info_captures.as_mut();
        split.and_then(|it| it.group(self.server, group)).map(|it| out.put_slice(it)).is_some()
    }
}

/// Maps may refer to each other in a cycle.
const DEPTH_MAX: u8 = 32;
const VALUE_BYTES_MAX: usize = 1 << 20;
