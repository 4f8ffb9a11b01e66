//! Changes the configuration ten times per second during a measurement.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use anyhow::{Context, Result};

/// Repeatedly rewrites a routes file, with one router changed each time. On drop, it stops and
/// restores the file.
pub(super) struct ConfigChurn {
    stop_sender: Option<Sender<()>>,
    writer: Option<JoinHandle<()>>,
}

impl ConfigChurn {
    pub(super) fn start(file: PathBuf) -> Self {
        let (end, stop_receiver) = channel();
        let writer = thread::spawn(move || {
            if let Err(error) = run_rewrite_loop(&file, &stop_receiver) {
                eprintln!("failed to rewrite the configuration: {error:#}");
            }
        });
        Self { stop_sender: Some(end), writer: Some(writer) }
    }
}

impl Drop for ConfigChurn {
    fn drop(&mut self) {
        drop(self.stop_sender.take());
        if let Some(writer) = self.writer.take() {
            let _ = writer.join();
        }
    }
}

fn run_rewrite_loop(file: &Path, stop_receiver: &Receiver<()>) -> Result<()> {
    let original = fs::read_to_string(file).with_context(|| file.display().to_string())?;
    for number in 0.. {
        if stop_receiver.recv_timeout(REWRITE_INTERVAL) != Err(RecvTimeoutError::Timeout) {
            break;
        }
        replace_file(file, &insert_router(&original, number))?;
    }
    replace_file(file, &original)
}

fn insert_router(text: &str, number: usize) -> String {
    let router = format!(
        "{ROUTERS_SECTION}    other:\n      rule: \"Host(`other-{number}.test`)\"\n      service: bench\n"
    );
    text.replacen(ROUTERS_SECTION, &router, 1)
}

/// Replaces the file atomically.
fn replace_file(file: &Path, text: &str) -> Result<()> {
    let next = file.with_extension("next");
    fs::write(&next, text)?;
    Ok(fs::rename(&next, file)?)
}

const REWRITE_INTERVAL: Duration = Duration::from_millis(100);
const ROUTERS_SECTION: &str = "  routers:\n";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn inserting_a_router_keeps_existing_routers() {
        let changed = insert_router("http:\n  routers:\n    one: {}\n", 7);
        assert!(changed.starts_with("http:\n  routers:\n    other:\n"), "{changed}");
        assert!(changed.contains("other-7.test") && changed.ends_with("\n    one: {}\n"));
    }
}
