//! The releases of Apache ZooKeeper that can share an ensemble with Zabra, and the releases of Zabra that cannot.

use std::fmt;

/// The oldest release of Zabra that can share an ensemble with this one.
const OLDEST_ZABRA: Release = Release(0, 1, 5);

/// A release, as its major, minor and patch number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Release(pub u32, pub u32, pub u32);

impl Release {
    /// Parses the version in a `srvr` response. Returns `None` for Zabra and for unknown text.
    pub fn of(version: &str) -> Option<Self> {
        let numbers = version.trim_start().split(|c: char| !c.is_ascii_digit() && c != '.').next()?;
        let mut numbers = numbers.split('.').map(|number| number.parse().ok());
        let release = Self(numbers.next()??, numbers.next()??, numbers.next()??);
        (!version.contains("-zabra-")).then_some(release)
    }

    /// Returns why an ensemble of this release must be stopped to migrate it, or `None` if its servers can be
    /// replaced one at a time.
    pub fn stop_reason(self) -> Option<&'static str> {
        if self < Self(3, 4, 6) {
            Some("it cannot take part in an election with newer servers (ZOOKEEPER-1633)")
        } else if self == Self(3, 9, 3) {
            Some("it can lose writes during a rolling restart (ZOOKEEPER-4925)")
        } else {
            None
        }
    }

    /// Returns whether a member with `sslQuorum` verifies the others' host names, unless `fips-mode` is `false`, with
    /// which all releases do. `is_fips_requested` stands for an explicit `true`, which is the default since 3.9.0.
    pub fn verifies_host_names(self, is_fips_requested: bool) -> bool {
        let ignores_names = (Self(3, 9, 0)..Self(3, 9, 6)).contains(&self)
            || is_fips_requested && (Self(3, 8, 2)..Self(3, 8, 7)).contains(&self);
        // Earlier releases have no TLS between servers.
        self >= Self(3, 5, 5) && !ignores_names
    }
}

/// Returns a warning about a member that reports `version` in its `srvr` response, and the advice that goes with it.
pub fn release_warning(version: &str) -> Option<(String, &'static str)> {
    let own = version.split_once("-zabra-").and_then(|(_, own)| Release::of(own));
    if own.is_some_and(|own| own < OLDEST_ZABRA) {
        return Some((
            format!(
                "runs a release of Zabra before {OLDEST_ZABRA}, which cannot share an ensemble with this one."
            ),
            "Upgrade it to 0.1.5 first, or stop everything and upgrade at once.",
        ));
    }
    let release = Release::of(version)?;
    Some((
        format!("runs ZooKeeper {release}, and {}.", release.stop_reason()?),
        "To replace or upgrade this release, stop all members before you start any of them again.",
    ))
}

impl fmt::Display for Release {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{}", self.0, self.1, self.2)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn release_is_read_from_the_versions_of_zookeeper_only() {
        for (version, release) in [
            (
                "3.4.14-4c25d480e66aadd371de8bd2fd8da255ac140bcf, built on 03/06/2019 16:18 GMT",
                Some(Release(3, 4, 14)),
            ),
            ("3.6.3--6401e4ad2087061bc6b9f80dec2d69f2e3c8660a, built on 04/08/2021", Some(Release(3, 6, 3))),
            ("3.5.3-beta-8ce24f9e", Some(Release(3, 5, 3))),
            ("3.8.1.7.2.18.0-641, built on 2024-01-01", Some(Release(3, 8, 1))),
            ("3.9.5-zabra-0.1.0, built on 2026-01-01", None),
            ("v24.3.1-stable", None),
            ("3.9", None),
            ("3.9.99999999999", None),
            ("", None),
        ] {
            assert_eq!(Release::of(version), release, "{version}");
        }
    }

    #[test]
    fn only_zabra_before_0_1_5_gets_a_warning() {
        let warning =
            |own: &str| release_warning(&format!("3.9.5-zabra-{own}, built on 2026-11-21 00:00 UTC"));
        for version in ["0.1.0", "0.1.4", "0.1.4-dev613"] {
            assert!(
                warning(version).unwrap().0.starts_with("runs a release of Zabra before 0.1.5"),
                "{version}"
            );
        }
        for version in ["0.1.5", "0.1.10", "0.1.40", "10.1.0", env!("CARGO_PKG_VERSION")] {
            assert_eq!(warning(version), None, "{version}");
        }
    }

    #[test]
    fn only_3_9_3_and_releases_before_3_4_6_need_a_stop() {
        let releases =
            [Release(3, 4, 5), Release(3, 4, 6), Release(3, 9, 2), Release(3, 9, 3), Release(3, 9, 4)];
        assert_eq!(
            releases.map(|release| release.stop_reason().is_some()),
            [true, false, false, true, false]
        );
    }
}
