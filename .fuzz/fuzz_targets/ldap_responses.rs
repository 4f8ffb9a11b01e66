//! Fuzzes the responses to an LDAP bind and search. No input may panic or exceed the entry limit.
#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| {
    // One entry above the limit shows that a search is ambiguous.
    assert!(auth::ldap::testing::bind_and_search(bytes).is_none_or(|entries| entries.len() <= 2));
});
