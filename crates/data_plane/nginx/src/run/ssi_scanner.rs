//! Splits a page into text and SSI commands, without holding all of it.

use bytes::{Buf, Bytes};
use exchange::{Body, BodyFrame};

use crate::uri::find_bytes;

pub(super) struct SsiScanner {
    page: Body,
    /// Read, but not yet returned.
    pending: Bytes,
}

pub(super) enum SsiToken {
    Text(Bytes),
    /// The text between the delimiters.
    Command(Bytes),
    End,
}

impl SsiScanner {
    pub(super) fn new(page: Body) -> Self {
        Self { page, pending: Bytes::new() }
    }

    /// Returns `None` if the body fails, or a command is too long or has no end.
    pub(super) async fn next_token(&mut self) -> Option<SsiToken> {
        loop {
            let (pending, has_ended) = (&mut self.pending, self.page.is_empty());
            if let Some(rest) = pending.strip_prefix(COMMAND_START) {
                if let Some(end) =
                    find_bytes(&rest[..rest.len().min(COMMAND_BYTES_MAX)], COMMAND_END)
                {
                    let command = pending.slice_ref(&rest[..end]);
                    pending.advance(COMMAND_START.len() + end + COMMAND_END.len());
                    return Some(SsiToken::Command(command));
                }
                if has_ended || rest.len() >= COMMAND_BYTES_MAX {
                    return None;
                }
            } else {
                let partial =
                    (1..COMMAND_START.len()).find(|it| pending.ends_with(&COMMAND_START[..*it]));
                let held = partial.filter(|_| !has_ended).unwrap_or(0);
                match find_bytes(pending, COMMAND_START).unwrap_or(pending.len() - held) {
                    0 if has_ended => return Some(SsiToken::End),
                    0 => {}
                    length => return Some(SsiToken::Text(pending.split_to(length))),
                }
            }
            if let Some(BodyFrame::Data(data)) = self.page.next_frame().await.transpose().ok()? {
                *pending = match pending.is_empty() {
                    true => data,
                    false => [&pending[..], &data[..]].concat().into(),
                };
            }
        }
    }
}

pub(super) const COMMAND_START: &[u8] = b"<!--#";
const COMMAND_END: &[u8] = b"-->";
/// nginx allows 256 bytes per parameter by default.
const COMMAND_BYTES_MAX: usize = 64 << 10;

#[cfg(test)]
mod tests {
    use std::task::{Context, Poll};

    use exchange::{BodyError, BodyStream};
    use proptest::prelude::*;

    use super::*;
    use crate::now_or_never;

    /// A text, and the size of its frames.
    struct Frames(Bytes, usize);

    impl BodyStream for Frames {
        fn poll_frame(
            &mut self,
            _: &mut Context<'_>,
        ) -> Poll<Option<Result<BodyFrame, BodyError>>> {
            let data = self.0.split_to(self.1.min(self.0.len()));
            Poll::Ready(Some(data).filter(|it| !it.is_empty()).map(BodyFrame::Data).map(Ok))
        }

        fn remaining(&self) -> Option<u64> {
            None
        }

        fn poll_upload(&mut self, _: &mut Context<'_>) {}
    }

    /// Returns the page with its commands in brackets.
    fn scan(page: &str, frame_bytes: usize) -> Option<Vec<u8>> {
        let frames = Frames(page.to_owned().into(), frame_bytes);
        let (mut scanner, mut out) = (SsiScanner::new(Body::Stream(Box::new(frames))), Vec::new());
        loop {
            match now_or_never(scanner.next_token()).expect("the body never waits")? {
                SsiToken::Text(text) => out.extend(text),
                SsiToken::Command(text) => out.extend([b"[", &text[..], b"]"].concat()),
                SsiToken::End => return Some(out),
            }
        }
    }

    #[test]
    fn oversized_ssi_command_is_rejected() {
        assert_eq!(scan(&format!("<!--#{}-->", " ".repeat(COMMAND_BYTES_MAX)), 9000), None);
    }

    proptest! {
        #[test]
        fn ssi_commands_are_found_across_chunk_boundaries(
            page in "(<!--#|-->|<!-|[<#a>-]){0,12}",
            frame_bytes in 1..9_usize,
        ) {
            let command = regex::Regex::new("<!--#(.*?)-->").expect("a regex");
            let is_closed = !command.replace_all(&page, "x").contains("<!--#");
            let expected = command.replace_all(&page, "[$1]").into_owned().into_bytes();
            prop_assert_eq!(scan(&page, frame_bytes), is_closed.then_some(expected));
        }
    }
}
