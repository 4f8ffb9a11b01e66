//! Tests that evaluate rules against requests.

mod matching;
mod mismatch;
mod normal_form;
