//! Shows the notices about the cloud's security, and previews a switch of its security profile.

use std::io::Write as _;
use std::path::Path;
use std::sync::mpsc;
use std::time::Duration;

use corral_daemon::doctor::CloudNotice;
use corral_daemon::{Failure, api_file};
use corral_model::settings::SECURITY_PROFILE;
use corral_responses::SecurityNotice;
use zabra_cli::escape::one_field;

use crate::client::Client;
use crate::input::require_consent;
use crate::output::{print_json, print_notice, say};

pub(super) const SETTING: &str = SECURITY_PROFILE.definition.name;

/// How long `corral doctor` waits for the API, because it must also work while Corral hangs.
const DOCTOR_TIMEOUT: Duration = Duration::from_secs(5);

/// Prints what a switch to `profile` would change. Fails if the switch would be refused.
pub(super) fn preview(client: &Client, profile: &str, json: bool) -> Result<(), Failure> {
    let notices = client.list::<SecurityNotice>(&[("profile", profile)])?;
    if json {
        print_json(&notices);
    } else if notices.is_empty() {
        say!("The cloud already has this profile.");
    }
    for notice in &notices {
        if notice.severity == "error" {
            return Err(Failure::Refused(one_field(&notice.advice)));
        } else if !json {
            say!("{}", lines(notice));
        }
    }
    Ok(())
}

/// Shows what a switch to `profile` changes, and fails unless the user agrees.
pub(super) fn confirm(client: &Client, profile: &str, has_yes: bool) -> Result<(), Failure> {
    let notices = client.list::<SecurityNotice>(&[("profile", profile)])?;
    if let Some(refusal) = notices.iter().find(|notice| notice.severity == "error") {
        return Err(Failure::Refused(one_field(&refusal.advice)));
    }
    // This goes to stderr like the question, so that --json prints one document.
    for notice in &notices {
        let _ = writeln!(std::io::stderr(), "{}", lines(notice));
    }
    require_consent(has_yes || notices.is_empty(), &format!("switches the cloud to the {profile} profile"))
}

fn lines(notice: &SecurityNotice) -> String {
    format!(
        "{:9}{}\n{:9}{}",
        one_field(&notice.severity),
        one_field(&notice.summary),
        "",
        one_field(&notice.advice)
    )
}

/// Prints the current notices.
pub(crate) fn print_notices(client: &Client) -> Result<(), Failure> {
    for notice in client.list::<SecurityNotice>(&[])? {
        print_notice(format_args!("security: {} {}", one_field(&notice.summary), one_field(&notice.advice)));
    }
    Ok(())
}

/// Returns the current notices of the cloud in `data`, or none unless this host serves its API.
pub(crate) fn for_doctor(data: &Path) -> Vec<CloudNotice> {
    let Some(client) = api_file::process(data).and_then(|_| Client::from_data_dir(data).ok()) else {
        return Vec::new();
    };
    let (sender, answer) = mpsc::channel();
    std::thread::spawn(move || sender.send(client.list::<SecurityNotice>(&[]).unwrap_or_default()).is_ok());
    let notices = answer.recv_timeout(DOCTOR_TIMEOUT).unwrap_or_default();
    let convert = |it: &SecurityNotice| CloudNotice {
        check: one_field(&it.check),
        is_warning: it.severity != "notice",
        summary: one_field(&it.summary),
        advice: one_field(&it.advice),
    };
    notices.iter().map(|notice| convert(notice)).collect()
}
