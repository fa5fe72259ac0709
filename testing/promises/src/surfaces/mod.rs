//! The public interfaces that are checked for compatibility. Each submodule lists the current elements of one
//! interface.

mod chart;
mod cli;
mod cloudstack;
mod config;
mod container;
mod exit_codes;
mod json;
mod metrics;
mod piped;
mod python;
mod routes;
mod rust;
mod scripts;

use std::fmt;

use clap::ValueEnum;

use crate::Result;
use crate::compare::Rules;
use crate::entries::Entries;
use crate::subject::Subject;

/// A public interface whose compatibility with the previous release is checked, such as the CLI or the HTTP API.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Surface {
    /// Public names and parameters of the Python package
    Python,
    /// Commands and flags of zabra, its shell and corral
    Cli,
    /// Exit codes of zabra and corral
    ExitCodes,
    /// Fields of --json output
    Json,
    /// Text that zabra prints into a pipe
    PipedZabra,
    /// Text that corral prints into a pipe
    PipedCorral,
    /// Routes of the admin server, the console and Corral
    Http,
    /// Names and types of Prometheus metrics
    Metrics,
    /// CloudStack commands, parameters and response fields
    Cloudstack,
    /// Configuration keys
    Config,
    /// Environment variables of the container image
    Container,
    /// The scripts in bin/
    Scripts,
    /// Values of the Helm chart
    Chart,
    /// Public items of the Rust libraries (slow: runs rustdoc)
    Rust,
}

impl Surface {
    /// Lists the current elements of this interface. `recorded` contains the elements of the previous
    /// release, or is `None` while a new release is being recorded.
    pub(crate) fn observe(self, subject: &Subject, recorded: Option<&Entries>) -> Result<Entries> {
        match self {
            Self::Python => python::observe(subject, recorded.is_some()),
            Self::Cli => cli::observe(subject),
            Self::ExitCodes => exit_codes::observe(subject),
            Self::Json => json::observe(subject),
            Self::PipedZabra => piped::observe_zabra(subject, recorded.is_none()),
            Self::PipedCorral => piped::observe_corral(subject, recorded.is_none()),
            Self::Http => routes::observe(subject),
            Self::Metrics => metrics::observe(subject),
            Self::Cloudstack => cloudstack::observe(subject),
            Self::Config => config::observe(subject, recorded),
            Self::Container => container::observe(subject),
            Self::Scripts => scripts::observe(subject),
            Self::Chart => chart::observe(subject),
            Self::Rust => rust::observe(subject),
        }
    }

    pub(crate) fn rules(self) -> Rules {
        if self == Self::Rust { rust::RULES } else { Rules::DEFAULT }
    }
}

impl fmt::Display for Surface {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(
            self.to_possible_value().expect("every variant should have a command-line name").get_name(),
        )
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::compare::with_release;
    use crate::records::Records;

    #[test]
    fn compatibility_check_fails_if_an_entry_of_any_released_interface_is_missing_or_changed() {
        let records = Records::new(Path::new(env!("CARGO_MANIFEST_DIR")));
        for surface in Surface::value_variants() {
            let released = records.read(&surface.to_string()).unwrap();
            let passes = |current: &Entries| {
                with_release(&released, current, &Entries::default(), surface.rules()).is_ok()
            };
            assert!(passes(&released), "{surface}");
            assert!(!passes(&Entries::default()), "{surface}");
            let strict =
                released.iter().filter(|entry| !entry.contains(" requires ") && !entry.ends_with(": null"));
            for victim in strict.step_by(released.len() / 10 + 1) {
                let mut current: Entries =
                    released.iter().filter(|entry| *entry != victim).map(str::to_owned).collect();
                assert!(!passes(&current), "{surface} passes without {victim}");
                current.add(format!("{victim}2"));
                assert!(!passes(&current), "{surface} passes with {victim} changed");
            }
        }
    }
}
