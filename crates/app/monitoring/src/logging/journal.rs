//! journald support: stream detection and priority prefixes.

use std::fs::File;
use std::os::fd::AsFd;
use std::os::unix::fs::MetadataExt;

use tracing::Level;

/// Returns `true` if a stream is connected to journald. `JOURNAL_STREAM` holds the device and inode
/// of that stream, which a shell may have redirected since.
pub fn is_connected(stream: impl AsFd) -> bool {
    std::env::var("JOURNAL_STREAM").is_ok_and(|named| matches_stream_id(stream, &named))
}

fn matches_stream_id(stream: impl AsFd, stream_id: &str) -> bool {
    let metadata = stream.as_fd().try_clone_to_owned().and_then(|it| File::from(it).metadata());
    metadata.is_ok_and(|metadata| stream_id == format!("{}:{}", metadata.dev(), metadata.ino()))
}

/// Returns the priority prefix, which journald strips (sd-daemon(3)).
pub(super) fn priority_prefix(level: Level) -> &'static str {
    match level {
        Level::ERROR => ERROR_PREFIX,
        Level::WARN => "<4>",
        Level::INFO => "<6>",
        Level::DEBUG | Level::TRACE => "<7>",
    }
}

/// Prefixes every line with the error priority.
pub fn prefix_error_priority(text: &str) -> String {
    let lines: Vec<String> = text.lines().map(|line| format!("{ERROR_PREFIX}{line}")).collect();
    lines.join("\n")
}

const ERROR_PREFIX: &str = "<3>";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn journal_stream_is_detected_by_device_and_inode() {
        let (reader, writer) = std::io::pipe().expect("a pipe");
        let found = File::from(writer.as_fd().try_clone_to_owned().expect("a copy"));
        let found = found.metadata().expect("a pipe has them");
        let (device, inode) = (found.dev(), found.ino());
        assert!(matches_stream_id(&writer, &format!("{device}:{inode}")));
        assert!(!matches_stream_id(&writer, &format!("{device}:{}", inode + 1)));
        assert!(!matches_stream_id(&writer, ""));
        drop(reader);
    }

    #[test]
    fn multiline_error_gets_priority_prefix_per_line() {
        assert_eq!(prefix_error_priority("a\n  b\n"), "<3>a\n<3>  b");
    }
}
