//! File encodings that editors produce: byte-order marks, UTF-16 and different line endings.

use std::fs;
use std::path::Path;

use zabra_config::{Config, Flags, Loaded, Mode, NoticeKind};

fn utf16(text: &str, unit: fn(u16) -> [u8; 2]) -> Vec<u8> {
    format!("\u{feff}{text}").encode_utf16().flat_map(unit).collect()
}

/// Returns `text` in each encoding, with the encoding's name and whether ZooKeeper can read it.
fn encodings(text: &str) -> Vec<(&'static str, Vec<u8>, bool)> {
    vec![
        ("plain", text.into(), true),
        ("CR LF", text.replace('\n', "\r\n").into(), true),
        ("CR", text.replace('\n', "\r").into(), true),
        ("without a last line end", text.trim_end().into(), true),
        ("byte-order mark", format!("\u{feff}{text}").into(), false),
        ("UTF-16, little-endian", utf16(text, u16::to_le_bytes), false),
        ("UTF-16, big-endian", utf16(&text.replace('\n', "\r\n"), u16::to_be_bytes), false),
    ]
}

/// Returns the kinds of a configuration's notices.
fn notice_kinds(loaded: &Loaded) -> Vec<NoticeKind> {
    loaded.notices.iter().map(|notice| notice.kind).collect()
}

#[test]
fn config_file_is_parsed_correctly_in_every_supported_text_encoding() {
    let text = "tickTime=1234\ndataDir=/nowhere/zabra\nclientPort=2181\n";
    for (form, bytes, zookeeper_accepts) in encodings(text) {
        let loaded = Config::from_bytes(Path::new("zoo.cfg"), &bytes, &Flags::default()).expect(form);
        assert_eq!(loaded.config.sessions.tick_time.as_millis(), 1234, "{form}");
        assert_eq!(loaded.config.storage.data_dir, Path::new("/nowhere/zabra"), "{form}");
        assert_eq!(notice_kinds(&loaded).is_empty(), zookeeper_accepts, "{form}: {:?}", loaded.notices);
    }
}

#[test]
fn myid_and_dynamic_file_load_in_every_encoding() {
    let dir = tempfile::tempdir().unwrap();
    let at = |name: &str| dir.path().join(name);
    let main = format!(
        "dataDir={}\nclientPort=2181\ninitLimit=5\nsyncLimit=2\ndynamicConfigFile={}\n",
        dir.path().display(),
        at("members").display()
    );
    let members = "server.1=a:1:2\nserver.2=b:1:2\nserver.3=c:1:2\n";
    for ((form, id, zookeeper_accepts), (_, members, _)) in
        encodings("2\n").into_iter().zip(encodings(members))
    {
        fs::write(at("myid"), id).unwrap();
        fs::write(at("members"), members).unwrap();
        let loaded = Config::from_bytes(&at("zoo.cfg"), main.as_bytes(), &Flags::default()).expect(form);
        let Mode::Ensemble(ensemble) = &loaded.config.mode else { panic!("{form}: standalone") };
        assert_eq!((ensemble.id.get(), ensemble.members.servers.len()), (2, 3), "{form}");
        let expected = if zookeeper_accepts { vec![] } else { vec![NoticeKind::RefusedByZooKeeper; 2] };
        assert_eq!(notice_kinds(&loaded), expected, "{form}");
    }
}

/// ZooKeeper trims most values, but fails on whitespace around the number in `myid` or after the last port of
/// a `server.N` line.
#[test]
fn notice_is_reported_for_whitespace_that_zookeeper_would_reject() {
    let dir = tempfile::tempdir().unwrap();
    let load = |id: &str, lines: &str| {
        fs::write(dir.path().join("myid"), id).unwrap();
        let file = format!("dataDir={}\nclientPort=2181 \n{lines}", dir.path().display());
        Config::from_bytes(Path::new("zoo.cfg"), file.as_bytes(), &Flags::default()).unwrap()
    };
    let members = "initLimit=5 \nsyncLimit=2\t\nserver.2=b:1:2\nserver.3=c:1:2\nserver.1=a:1:2";
    for (id, end, zookeeper_accepts) in [
        ("1", "", true),
        ("1\n\n", ":participant ", true),
        ("1 ", "", false),
        (" 1\r\n", "", false),
        ("1", " ", false),
        ("1", ";2181\t", false),
    ] {
        let loaded = load(id, &format!("{members}{end}\n"));
        let expected = if zookeeper_accepts { vec![] } else { vec![NoticeKind::RefusedByZooKeeper] };
        assert_eq!(notice_kinds(&loaded), expected, "{id:?} {end:?}");
    }
}

#[test]
fn config_file_that_is_zeroed_or_in_utf16_without_a_mark_is_refused() {
    let text = "dataDir=/nowhere/zabra\nclientPort=2181\n";
    for bytes in [&[0; 100], &utf16(text, u16::to_le_bytes)[2..], &utf16(text, u16::to_be_bytes)[2..]] {
        let error = Config::from_bytes(Path::new("zoo.cfg"), bytes, &Flags::default()).unwrap_err();
        assert_eq!(
            error.to_string(),
            "zoo.cfg: line 1 has a NUL byte, so the file is binary, corrupt, or UTF-16 without a byte-order mark; if it is \
             text, save it as UTF-8"
        );
    }
}

#[test]
fn errors_show_utf8_values_as_written() {
    let load = |line: &[u8]| {
        let file = [b"dataDir=/nowhere/zabra\nclientPort=2181\n", line].concat();
        Config::from_bytes(Path::new("zoo.cfg"), &file, &Flags::default())
    };
    for (line, expected) in [
        ("tickTime=“2000”".as_bytes(), "zoo.cfg:3: tickTime=“2000”: expected a whole number"),
        ("tickTîme=4\ntickTime=x".as_bytes(), "zoo.cfg:3: tickTîme=4: no such key"),
        ("server.1=hôte:1:2：3".as_bytes(), "zoo.cfg:3: server.1=hôte:1:2：3: 2：3 is not a port number"),
        (b"tickTime=\xe9t\xe9", "zoo.cfg:3: tickTime=été: expected a whole number"),
        (
            "dynamicConfigFile=/nowhere/é".as_bytes(),
            "dynamicConfigFile=/nowhere/é: /nowhere/Ã© cannot be read",
        ),
        ("dynamicConfigFile=/nowhere/é".as_bytes(), "write the path's non-ASCII characters as \\uXXXX"),
    ] {
        let error = load(line).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
    // Values keep the meaning that they have in ZooKeeper.
    let loaded = load("dataLogDir=/é".as_bytes()).unwrap();
    assert_eq!(loaded.config.storage.data_log_dir, Path::new("/Ã©"));
}
