//! A builder for `zoo.cfg` files.

use std::fmt::{self, Display};
use std::path::Path;
use std::{fs, io};

/// The contents of a `zoo.cfg`: key-value settings in the order they were first set, followed by lines that
/// are written verbatim.
///
/// Values are neither validated nor escaped, so a test can also build an invalid file.
///
/// ```
/// use zabra_testkit::ZooCfg;
///
/// let config = ZooCfg::new().with_data_dir("/data").with("clientPort", 2181).with_lines("# a comment");
/// assert_eq!(config.to_string(), "dataDir=/data\nclientPort=2181\n# a comment\n");
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ZooCfg {
    settings: Vec<(String, String)>,
    literal: String,
}

impl ZooCfg {
    /// Creates an empty configuration.
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets `key`, replacing any earlier value.
    #[must_use]
    pub fn with(mut self, key: &str, value: impl Display) -> Self {
        self.set(key, value);
        self
    }

    /// Sets `dataDir`.
    #[must_use]
    pub fn with_data_dir(self, dir: impl AsRef<Path>) -> Self {
        self.with("dataDir", dir.as_ref().display())
    }

    /// Configures the server to serve clients on `port` of 127.0.0.1 only. Port 0 lets the server choose a
    /// port.
    #[must_use]
    pub fn with_loopback_client_port(self, port: u16) -> Self {
        self.with("clientPort", port).with("clientPortAddress", "127.0.0.1")
    }

    /// Disables the admin server, whose default port would collide between parallel tests.
    #[must_use]
    pub fn without_admin_server(self) -> Self {
        self.with("admin.enableServer", false)
    }

    /// Allows all four-letter commands.
    #[must_use]
    pub fn with_four_letter_words(self) -> Self {
        self.with("4lw.commands.whitelist", "*")
    }

    /// Sets `tickTime` in milliseconds, and `initLimit` and `syncLimit` in ticks.
    #[must_use]
    pub fn with_ticks(self, tick_ms: u64, init_limit: u32, sync_limit: u32) -> Self {
        self.with("tickTime", tick_ms).with("initLimit", init_limit).with("syncLimit", sync_limit)
    }

    /// Enables dynamic reconfiguration, and allows the ensemble to shrink to one server.
    #[must_use]
    pub fn with_reconfig(self) -> Self {
        self.with("reconfigEnabled", true).with("standaloneEnabled", false)
    }

    /// Appends lines that are written to the file verbatim. These lines come after all key-value settings, so
    /// they override a setting with the same key.
    #[must_use]
    pub fn with_lines(mut self, lines: &str) -> Self {
        self.literal.push_str(lines);
        if !lines.is_empty() && !lines.ends_with('\n') {
            self.literal.push('\n');
        }
        self
    }

    /// Adds all settings and verbatim lines of `other`. If both configurations set a key, the value from
    /// `other` wins.
    #[must_use]
    pub fn with_all(self, other: &Self) -> Self {
        other.settings().fold(self, |all, (key, value)| all.with(key, value)).with_lines(&other.literal)
    }

    /// Sets `key` in place, replacing any earlier value.
    pub fn set(&mut self, key: &str, value: impl Display) {
        match self.settings.iter_mut().find(|(known, _)| known == key) {
            Some((_, old)) => *old = value.to_string(),
            None => self.settings.push((key.to_owned(), value.to_string())),
        }
    }

    /// Sets the `server.<id>` line of an ensemble member.
    pub fn set_server(&mut self, id: impl Display, address: impl Display) {
        self.set(&format!("server.{id}"), address);
    }

    /// Removes the setting `key`, if present. Lines added verbatim with `with_lines` are not affected.
    pub fn remove(&mut self, key: &str) {
        self.settings.retain(|(known, _)| known != key);
    }

    /// Returns the keys and values in file order, without the literal lines.
    pub fn settings(&self) -> impl Iterator<Item = (&str, &str)> {
        self.settings.iter().map(|(key, value)| (key.as_str(), value.as_str()))
    }

    /// Writes the configuration to `file`.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn write(&self, file: impl AsRef<Path>) -> io::Result<()> {
        fs::write(file, self.to_string())
    }
}

impl Display for ZooCfg {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.settings().try_for_each(|(key, value)| writeln!(f, "{key}={value}"))?;
        f.write_str(&self.literal)
    }
}

/// Writes the `myid` file of an ensemble member, creating `data_dir` if necessary.
///
/// # Errors
/// The directory or the file cannot be created.
pub fn write_myid(data_dir: impl AsRef<Path>, id: impl Display) -> io::Result<()> {
    fs::create_dir_all(&data_dir)?;
    fs::write(data_dir.as_ref().join("myid"), format!("{id}\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replaced_zoo_cfg_setting_keeps_its_position() {
        let mut config = ZooCfg::new().with_ticks(100, 10, 5).with("tickTime", 200);
        config.remove("initLimit");
        config.set_server(1, "a:1:2");
        assert_eq!(config.to_string(), "tickTime=200\nsyncLimit=5\nserver.1=a:1:2\n");
    }

    #[test]
    fn raw_lines_are_written_unchanged_at_the_end_of_zoo_cfg() {
        let config = ZooCfg::new().with_lines("a = 1").with_lines("").with_lines("b \\\n 2\n").with("a", 0);
        assert_eq!(config.to_string(), "a=0\na = 1\nb \\\n 2\n");
    }

    #[test]
    fn merging_another_zoo_cfg_overrides_existing_settings() {
        let added = ZooCfg::new().with("b", 3).with_lines("# added");
        assert_eq!(
            ZooCfg::new().with("a", 1).with("b", 2).with_all(&added).to_string(),
            "a=1\nb=3\n# added\n"
        );
    }

    #[test]
    fn zoo_cfg_and_myid_are_written_to_disk() {
        let dir = tempfile::tempdir().unwrap();
        let (file, data) = (dir.path().join("zoo.cfg"), dir.path().join("data"));
        ZooCfg::new().with_data_dir(&data).write(&file).unwrap();
        write_myid(&data, 7).unwrap();
        assert_eq!(fs::read_to_string(file).unwrap(), format!("dataDir={}\n", data.display()));
        assert_eq!(fs::read_to_string(data.join("myid")).unwrap(), "7\n");
    }
}
