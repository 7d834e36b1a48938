//! Configures the log output of coordinators and agents, which goes to stderr.

use clap::ValueEnum;
use tenon_process::terminal::ErrorOutput;
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::fmt;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;

/// The minimum severity of log messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum LogLevel {
    /// Only errors
    Error,
    /// Errors and warnings
    Warn,
    /// Errors, warnings and important events
    Info,
    /// Also details that help with debugging
    Debug,
    /// All messages, including internal details
    Trace,
}

/// Starts to write log messages to stderr. Messages from other libraries only appear if they are
/// warnings or errors.
pub fn start_logging(level: LogLevel) {
    let level = match level {
        LogLevel::Error => LevelFilter::ERROR,
        LogLevel::Warn => LevelFilter::WARN,
        LogLevel::Info => LevelFilter::INFO,
        LogLevel::Debug => LevelFilter::DEBUG,
        LogLevel::Trace => LevelFilter::TRACE,
    };
    let who = Targets::new().with_default(level.min(LevelFilter::WARN)).with_target("tenon", level);
    let lines = fmt::layer().with_writer(|| ErrorOutput).with_target(false);
    // An error means that logging has already started, because this process contains a coordinator
    // and an agent.
    let _ = tracing_subscriber::registry().with(lines).with(who).try_init();
}
