//! Runs a real php-fpm, if it is installed.

use std::fs;
use std::io::ErrorKind;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};

use crate::proxy_process::send_signal;

/// A php-fpm process that listens on a Unix socket. It exits on drop.
pub struct PhpFpm {
    /// The socket path.
    pub socket: PathBuf,
    process: Child,
    config_path: PathBuf,
}

impl PhpFpm {
    /// Finds the binary, whose name includes a version: `php-fpm8.2`.
    pub fn find_binary() -> Option<PathBuf> {
        let path = std::env::var_os("PATH").unwrap_or_default();
        // Debian installs it outside the `PATH` of ordinary users.
        let folders = std::env::split_paths(&path).chain(["/usr/sbin".into()]);
        let entries = folders.filter_map(|folder| fs::read_dir(folder).ok()).flatten().flatten();
        let mut found: Vec<PathBuf> = entries
            .filter(|entry| entry.file_name().to_string_lossy().starts_with("php-fpm"))
            .map(|entry| entry.path())
            .collect();
        found.sort();
        found.pop()
    }

    /// Starts php-fpm in `folder`, with extra pool settings, and waits until it listens.
    pub fn start(folder: &Path, pool: &str) -> Result<Self> {
        let (socket, config_path) = (folder.join("php.sock"), folder.join("fpm.conf"));
        let text = format!(
            "[global]\nerror_log = {folder}/fpm.log\n[www]\nlisten = {socket}\nlisten.mode = 0666\n\
             pm = static\npm.max_children = 4\nping.path = /ping\n{pool}\n",
            folder = folder.display(),
            socket = socket.display(),
        );
        fs::write(&config_path, text)?;
        let process = spawn(&config_path)?;
        let mut php = Self { socket, process, config_path };
        php.wait_until_listening()?;
        Ok(php)
    }

    /// Restarts php-fpm, as a PHP upgrade does. `while_down` runs while it is down.
    pub fn restart(&mut self, while_down: impl FnOnce()) -> Result<()> {
        self.terminate("QUIT")?;
        while_down();
        self.process = spawn(&self.config_path)?;
        self.wait_until_listening()
    }

    /// Sends a signal, named without `SIG`. `USR2` reloads the settings.
    pub fn signal(&self, name: &str) -> Result<()> {
        send_signal(self.process.id(), name)
    }

    /// Repeats a signal until the process exits, because php-fpm drops signals during a reload.
    fn terminate(&mut self, signal: &str) -> Result<()> {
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

    fn wait_until_listening(&mut self) -> Result<()> {
        let deadline = Instant::now() + TIMEOUT;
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
                bail!("php-fpm exited with {status}");
            }
            if Instant::now() > deadline {
                bail!("php-fpm is not listening after {TIMEOUT:?}");
            }
            thread::sleep(Duration::from_millis(2));
        }
    }
}

impl Drop for PhpFpm {
    fn drop(&mut self) {
        // SIGKILL would orphan the worker processes.
        let _ = self.terminate("TERM");
    }
}

fn spawn(settings: &Path) -> Result<Child> {
    let program = PhpFpm::find_binary().context("php-fpm is not installed")?;
    // Tests may run as root.
    Command::new(program)
        .args(["--nodaemonize", "--allow-to-run-as-root", "--fpm-config"])
        .arg(settings)
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .context("starting php-fpm")
}

const TIMEOUT: Duration = Duration::from_secs(30);
