#![no_main]

use std::str::Lines;
use std::sync::Mutex;

use corral_mirror::pure::{self, Api, EventLog, Kind, Reader, Response, Rules, Tree, Write};

/// Answers each request with the next line. A line that starts with `!` is a whole body, and any other line gets
/// the envelope of the command.
struct Script<'a>(Mutex<Lines<'a>>);

impl Api for Script<'_> {
    fn send(&self, command: &str, _: &[(&str, &str)]) -> Result<Response, String> {
        let line = self.0.lock().unwrap().next().ok_or("the input has ended")?;
        let wrapped = || format!(r#"{{"{command}response":{line}}}"#);
        Ok(Response { status: 200, body: line.strip_prefix('!').map_or_else(wrapped, str::to_owned) })
    }
}

/// Applies writes, and panics at one that ZooKeeper would reject or that changes nothing.
fn commit(writes: Vec<Write>, tree: &mut Tree) {
    for write in writes {
        let exists = |path: &str| path.is_empty() || tree.0.contains_key(path);
        let is_valid = match &write {
            Write::Create(path, data) => {
                let (parent, name) = path.rsplit_once('/').unwrap();
                let is_name =
                    !["", ".", ".."].contains(&name) && name.bytes().all(|it| it.is_ascii_graphic());
                is_name && exists(parent) && !exists(path) && data.len() <= 64 * 1024
            }
            Write::Set(path, data) => exists(path) && tree.0[path] != *data && data.len() <= 64 * 1024,
            Write::Delete(path) => exists(path) && tree.children(path).next().is_none(),
        };
        assert!(is_valid, "{write:?}");
        tree.apply(write);
    }
}

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    let text = String::from_utf8_lossy(bytes);
    let api = Script(Mutex::new(text.lines()));
    let rules = Rules { applies_settings: true, ..Rules::default() };
    let (mut reader, mut events, mut tree) =
        (Reader::new(rules.clone()), EventLog::default(), Tree::default());
    commit(pure::plan_directories(&tree), &mut tree);
    // Only the second poll can change or delete znodes.
    for _ in 0..2 {
        let _ = events.check(&api);
        for kind in Kind::ALL {
            let mirrored: Vec<_> = tree.children(kind.directory()).map(|(id, _)| id.to_owned()).collect();
            let survey = reader.survey(&api, kind, &mirrored);
            commit(pure::plan(&tree, &survey), &mut tree);
            commit(pure::plan_derived(&tree, kind, &rules), &mut tree);
            assert_eq!([pure::plan(&tree, &survey), pure::plan_derived(&tree, kind, &rules)], [[], []]);
        }
    }
});
