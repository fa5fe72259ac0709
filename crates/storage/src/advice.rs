//! Recovery advice that several errors share.

/// Expands to the instructions for moving an ensemble member's data aside and copying it again from the leader, after
/// the string `$advice` if one is given.
macro_rules! or_resync {
    () => {
        "If the other servers of an ensemble have a quorum, this server can copy their data, and no write is lost. If a \
         voter runs ZooKeeper, first set db.autocreate=false, so that this server does not vote \
         without data. Move version-2 out of dataDir and dataLogDir, but keep myid and any configuration files. Then \
         start it."
    };
    ($advice:literal) => {
        concat!($advice, " ", or_resync!())
    };
}

pub(crate) use or_resync;

#[cfg(test)]
mod tests {
    use zabra_types::Zxid;

    use crate::{Damage, DamageKind, StopReason};

    #[test]
    fn advice_for_a_corrupt_log_begins_with_the_remedy_that_loses_nothing() {
        let zxid = Zxid::default();
        let found = DamageKind::Stop { stop: StopReason::BadChecksum, hidden: None };
        let damage = Damage { file: "log.1".into(), offset: 0, last: zxid, torn: false, found };
        let text = format!("{damage}. {}", damage.advice());
        let places =
            ["corrupt", "copy their data", "db.autocreate", "Move version-2", "backup", "data repair"];
        assert!(places.map(|words| text.find(words).unwrap()).is_sorted(), "{text}");
    }
}
