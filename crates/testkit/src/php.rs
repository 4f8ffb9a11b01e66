//! A real php-fpm, where it is installed.

use std::fs;
use std::io::ErrorKind;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};

/// A running php-fpm at a Unix socket. It ends when dropped.
pub struct Php {
    /// Where it listens.
    pub socket: PathBuf,
    process: Child,
    settings: PathBuf,
}

impl Php {
    /// Finds the program, whose name has a version: `php-fpm8.2`.
    pub fn program() -> Option<PathBuf> {
        let path = std::env::var_os("PATH").unwrap_or_default();
        // Debian has it where users do not look.
        let folders = std::env::split_paths(&path).chain(["/usr/sbin".into()]);
        let entries = folders.filter_map(|folder| fs::read_dir(folder).ok()).flatten().flatten();
        let mut found: Vec<PathBuf> = entries
            .filter(|entry| entry.file_name().to_string_lossy().starts_with("php-fpm"))
            .map(|entry| entry.path())
            .collect();
        found.sort();
        found.pop()
    }

    /// Starts it with its files in `folder`, and with further settings of the pool as lines. Waits until it listens.
    pub fn start(folder: &Path, pool: &str) -> Result<Self> {
        let (socket, settings) = (folder.join("php.sock"), folder.join("fpm.conf"));
        let text = format!(
            "[global]\nerror_log = {folder}/fpm.log\n[www]\nlisten = {socket}\nlisten.mode = 0666\n\
             pm = static\npm.max_children = 4\nping.path = /ping\n{pool}\n",
            folder = folder.display(),
            socket = socket.display(),
        );
        fs::write(&settings, text)?;
        let process = spawn(&settings)?;
        let mut php = Self { socket, process, settings };
        php.wait()?;
        Ok(php)
    }

    /// Ends it and starts it again, as an update of PHP does. `between` runs while there is none.
    pub fn restart(&mut self, between: impl FnOnce()) -> Result<()> {
        self.end("QUIT")?;
        between();
        self.process = spawn(&self.settings)?;
        self.wait()
    }

    /// Sends a signal by its name without `SIG`: with `USR2` it reads its settings again.
    pub fn signal(&self, name: &str) -> Result<()> {
        let id = self.process.id().to_string();
        let status = Command::new("kill").args([&format!("-{name}"), &id]).status()?;
        anyhow::ensure!(status.success(), "kill ended with {status}");
        Ok(())
    }

    /// Repeats a signal until the process has ended: one gets lost while php-fpm reads its settings again.
    fn end(&mut self, signal: &str) -> Result<()> {
        let mut sent: Option<Instant> = None;
        while self.process.try_wait()?.is_none() {
            if sent.is_none_or(|at| at.elapsed() > Duration::from_secs(1)) {
                self.signal(signal)?;
                sent = Some(Instant::now());
            }
            thread::sleep(Duration::from_millis(2));
        }
        Ok(())
    }

    fn wait(&mut self) -> Result<()> {
        let deadline = Instant::now() + PATIENCE;
        loop {
            match UnixStream::connect(&self.socket) {
                Ok(_) => return Ok(()),
                Err(error)
                    if matches!(
                        error.kind(),
                        ErrorKind::NotFound | ErrorKind::ConnectionRefused
                    ) => {}
                Err(error) => return Err(error.into()),
            }
            if let Some(status) = self.process.try_wait()? {
                bail!("php-fpm ended with {status}");
            }
            if Instant::now() > deadline {
                bail!("php-fpm does not listen after {PATIENCE:?}");
            }
            thread::sleep(Duration::from_millis(2));
        }
    }
}

impl Drop for Php {
    fn drop(&mut self) {
        // The master would leave its children behind if it were killed.
        let _ = self.end("TERM");
    }
}

fn spawn(settings: &Path) -> Result<Child> {
    let program = Php::program().context("there is no php-fpm")?;
    // Root may start it, too.
    Command::new(program)
        .args(["--nodaemonize", "--allow-to-run-as-root", "--fpm-config"])
        .arg(settings)
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .context("starting php-fpm")
}

const PATIENCE: Duration = Duration::from_secs(30);
