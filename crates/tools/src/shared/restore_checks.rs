//! The checks before and after the data of running servers is replaced.

use zabra_cli::exit::{Code, Failure};
use zabra_cli::stdio::print_stderr;
use zabra_tree::Tree;

use crate::shared::large_node::LargeNode;
use crate::shared::remote::{MemberCheck, Server};

/// Fails if the servers, which `target` names, would lose znodes of `tree`. Returns its largest znode, if that
/// exceeds the default limit.
pub(crate) fn check_compatible(
    leader: &Server,
    target: &str,
    tree: &Tree,
) -> Result<Option<LargeNode>, Failure> {
    if tree.ttl_count() > 0 && !leader.survey.extended_types {
        let text = format!(
            "nothing was changed: the source has TTL znodes, which {target} would delete. Set extendedTypesEnabled=true on all servers"
        );
        return Err(Failure::new(Code::Invocation, text));
    }
    let large = LargeNode::in_tree(tree);
    large.iter().try_for_each(|large| large.check(leader.survey.field_len_max))?;
    Ok(large)
}

/// Warns about each member whose data is not confirmed, and returns a summary to append to the result.
pub(crate) fn report_members(checks: &[MemberCheck]) -> String {
    let mut confirmed = 0;
    for MemberCheck { id, result } in checks {
        match result {
            Ok(_) => confirmed += 1,
            Err(why) => print_stderr(&format!(
                "warning: cannot confirm that server {id} has the restored data: {why}. A Zabra server receives the data \
                 when it connects; empty the version-2 directories of a stopped ZooKeeper server before you start it"
            )),
        }
    }
    match checks.len() {
        0 => String::new(),
        all if all == confirmed => "; every member has the restored data".to_owned(),
        all => format!("; confirmed on only {confirmed} of {all} members"),
    }
}
