//! Compatibility tests against the results of Traefik 3.7.15 for the same rules.

mod parse_errors;
