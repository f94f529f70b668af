//! Runs the binary and captures its output.

use std::process::{Child, Command, Stdio};

use featuregrid_tests::binary;
use serde_json::Value;

pub(crate) struct FinishedCommand {
    pub(crate) code: Option<i32>,
    pub(crate) stdout: String,
    pub(crate) stderr: String,
}

/// A running process; killed on drop.
pub(crate) struct BackgroundProcess(Child);

fn command(arguments: &[&str]) -> Command {
    let mut command = Command::new(binary());
    command.args(arguments).stdin(Stdio::null());
    command
}

impl FinishedCommand {
    /// Runs to the end.
    pub(crate) fn of(arguments: &[&str]) -> Self {
        Self::with_env(&[], arguments)
    }

    /// Runs to the end, with these variables in its environment.
    pub(crate) fn with_env(environment: &[(&str, &str)], arguments: &[&str]) -> Self {
        let output = command(arguments).envs(environment.iter().copied()).output().expect("the binary starts");
        Self {
            code: output.status.code(),
            stdout: String::from_utf8_lossy(&output.stdout).into_owned(),
            stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
        }
    }

    /// The JSON object on the last line; asserts exit code 0.
    pub(crate) fn report(&self) -> Value {
        assert_eq!(self.code, Some(0), "stdout: {}\nstderr: {}", self.stdout, self.stderr);
        self.last_line()
    }

    /// The JSON object on the last line, however the run ended.
    pub(crate) fn last_line(&self) -> Value {
        let line = self.stdout.lines().last().unwrap_or_default();
        serde_json::from_str(line).unwrap_or_else(|error| panic!("{error}: {line}\nstderr: {}", self.stderr))
    }
}

impl BackgroundProcess {
    /// Starts the binary in the background; it inherits the test's stderr.
    pub(crate) fn start(arguments: &[&str]) -> Self {
        Self(command(arguments).stdout(Stdio::null()).spawn().expect("the binary starts"))
    }

    /// Like [`Self::start`], with additional environment variables.
    pub(crate) fn with_env(environment: &[(&str, &str)], arguments: &[&str]) -> Self {
        let mut command = command(arguments);
        Self(command.envs(environment.iter().copied()).stdout(Stdio::null()).spawn().expect("the binary starts"))
    }

    /// Starts with these variables in its environment, and its log lines in a file.
    pub(crate) fn logged(environment: &[(&str, &str)], arguments: &[&str], file: &str) -> Self {
        let lines = std::fs::File::create(file).expect("the log file can be made");
        let mut command = command(arguments);
        command.envs(environment.iter().copied()).stdout(Stdio::null()).stderr(lines);
        Self(command.spawn().expect("the binary starts"))
    }

    /// The text of `/proc/PID/status`.
    pub(crate) fn proc_status(&self) -> String {
        std::fs::read_to_string(format!("/proc/{}/status", self.0.id())).expect("it runs")
    }

    /// Sends SIGKILL, like a crash or an out-of-memory kill.
    pub(crate) fn kill_9(mut self) {
        self.0.kill().expect("it runs");
        self.0.wait().expect("it ends");
    }

    /// Sends SIGTERM, like Kubernetes, and returns the exit code.
    pub(crate) fn terminate(mut self) -> Option<i32> {
        let ended = Command::new("kill").args(["-TERM", &self.0.id().to_string()]).status().expect("kill starts");
        assert!(ended.success(), "it runs");
        self.0.wait().expect("it ends").code()
    }
}

impl Drop for BackgroundProcess {
    fn drop(&mut self) {
        // Already gone after kill_9 or terminate: then this does nothing.
        drop(self.0.kill());
        drop(self.0.wait());
    }
}
