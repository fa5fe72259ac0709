//! Tests the cache's state machine against an in-memory tree, with delayed replies and connection loss.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use zabra_types::{Stat, Zxid};

use super::mirror::{CacheRead, CacheReadResult, Change, Contents, Mirror, Scope, children_in};
use super::{CacheEvent, CachedNode};

fn scope(root: &str, depth_min: usize, depth_max: usize) -> Scope {
    Scope { root: root.to_owned(), depth_min, depth_max, accept: None, keep_data: true }
}

/// An in-memory tree that stands in for the server.
#[derive(Default)]
struct Tree {
    zxid: i64,
    nodes: BTreeMap<String, (Bytes, Stat)>,
}

impl Tree {
    fn parent(path: &str) -> &str {
        path.rsplit_once('/').map_or("", |(parent, _)| parent)
    }

    fn children(&self, path: &str) -> Vec<String> {
        let names = self.nodes.keys().filter(|child| Self::parent(child) == path);
        names.map(|child| child.rsplit('/').next().unwrap().to_owned()).collect()
    }

    fn read(&self, path: &str) -> Option<(Bytes, Stat)> {
        let (data, stat) = self.nodes.get(path)?;
        let num_children = i32::try_from(self.children(path).len()).unwrap();
        Some((data.clone(), Stat { num_children, ..*stat }))
    }

    /// Creates, sets or deletes a node, and returns the resulting watch event.
    fn change(&mut self, path: &str, delete: bool) -> Option<(String, Change, Zxid)> {
        let zxid = self.zxid + 1;
        let parent = Self::parent(path).to_owned();
        let change = match (self.nodes.contains_key(path), delete) {
            (true, true) if self.children(path).is_empty() => {
                self.nodes.remove(path);
                Change::Deleted
            }
            (false, false) if parent.is_empty() || self.nodes.contains_key(&parent) => {
                let stat = Stat { czxid: zxid, mzxid: zxid, pzxid: zxid, ..Stat::default() };
                self.nodes.insert(path.to_owned(), (Bytes::from(zxid.to_string()), stat));
                Change::Written
            }
            (true, false) => {
                let (data, stat) = self.nodes.get_mut(path).unwrap();
                *data = Bytes::from(zxid.to_string());
                stat.mzxid = zxid;
                stat.version += 1;
                self.zxid = zxid;
                return Some((path.to_owned(), Change::Written, Zxid::from_raw(zxid)));
            }
            _ => return None,
        };
        self.zxid = zxid;
        if let Some((_, stat)) = self.nodes.get_mut(&parent) {
            stat.cversion += 1;
            stat.pzxid = zxid;
        }
        Some((path.to_owned(), change, Zxid::from_raw(zxid)))
    }
}

/// A test listener that reconstructs the cache's contents using only the events it receives.
#[derive(Default)]
struct Listener {
    nodes: Contents,
    /// The `mzxid` that each deleted znode had when it was deleted, by path.
    gone: BTreeMap<String, i64>,
    initialized: usize,
    suspended: bool,
}

impl Listener {
    fn apply(&mut self, event: CacheEvent) {
        let rises = |old: &CachedNode, new: &CachedNode| {
            assert!(
                (new.stat.czxid, new.stat.mzxid) > (old.stat.czxid, old.stat.mzxid),
                "{old:?} became {new:?}"
            );
        };
        match event {
            CacheEvent::Created(node) => {
                let gone = self.gone.get(&node.path).copied().unwrap_or(0);
                assert!(node.stat.czxid > gone, "{node:?} reappeared after it was deleted");
                assert!(self.nodes.insert(node.path.clone(), node).is_none());
            }
            CacheEvent::Changed { old, new } => {
                rises(&old, &new);
                let heard = self
                    .nodes
                    .insert(new.path.clone(), new)
                    .expect("`Changed` for a node that was never created");
                assert_eq!((heard.stat.mzxid, &heard.data), (old.stat.mzxid, &old.data));
            }
            CacheEvent::Deleted(old) => {
                let heard =
                    self.nodes.remove(&old.path).expect("`Deleted` for a node that was never created");
                assert_eq!(heard.stat.mzxid, old.stat.mzxid);
                self.gone.insert(old.path.clone(), old.stat.mzxid);
            }
            CacheEvent::Initialized => self.initialized += 1,
            CacheEvent::Suspended => assert!(!std::mem::replace(&mut self.suspended, true)),
            CacheEvent::Resumed => assert!(std::mem::replace(&mut self.suspended, false)),
            CacheEvent::Failed { .. } | CacheEvent::Missed(_) => {
                panic!("unexpected `Failed` or `Missed` event")
            }
        }
    }
}

/// A simulated connection, with the reads in flight and the replies and events not yet delivered.
struct Run {
    rng: fastrand::Rng,
    tree: Tree,
    mirror: Mirror,
    contents: Contents,
    listener: Listener,
    sent: VecDeque<CacheRead>,
    /// The undelivered replies in the order that the server sent them, each with the number of watch events
    /// sent before it.
    replies: VecDeque<(usize, CacheRead, CacheReadResult)>,
    events: VecDeque<(String, Change, Zxid)>,
    events_delivered: usize,
    events_sent: usize,
    with_zxids: bool,
    connected: bool,
}

impl Run {
    fn new(seed: u64, scope: Scope) -> Self {
        let mut rng = fastrand::Rng::with_seed(seed);
        let with_zxids = rng.bool();
        Self {
            rng,
            tree: Tree::default(),
            mirror: Mirror::new(scope),
            contents: Contents::new(),
            listener: Listener::default(),
            sent: VecDeque::new(),
            replies: VecDeque::new(),
            events: VecDeque::new(),
            events_delivered: 0,
            events_sent: 0,
            with_zxids,
            connected: false,
        }
    }

    fn change_something(&mut self) {
        const PATHS: [&str; 8] = ["/r", "/r/a", "/r/a/x", "/r/a/x/deep", "/r/b", "/r/b/y", "/other", "/rr"];
        let path = PATHS[self.rng.usize(..PATHS.len())];
        let delete = self.rng.u8(..10) < 4;
        if let Some(event) = self.tree.change(path, delete)
            && self.connected
        {
            self.events.push_back(event);
            self.events_sent += 1;
        }
    }

    fn serve(&mut self) {
        let Some(ask) = self.sent.pop_front() else { return };
        let answer = match &ask {
            CacheRead::Data(path) => CacheReadResult::Data(self.tree.read(path)),
            CacheRead::Stat(path) => CacheReadResult::Stat(self.tree.read(path).map(|(_, stat)| stat)),
            CacheRead::Listing(parent) => {
                let is_served = self.rng.u8(..4) > 0 && self.tree.nodes.contains_key(parent);
                let children = self.tree.children(parent).into_iter().map(|name| {
                    let (data, stat) = self.tree.read(&format!("{parent}/{name}")).unwrap();
                    (name, data, stat)
                });
                CacheReadResult::Listing(is_served.then(|| children.collect()))
            }
            CacheRead::Children(path) => CacheReadResult::Children(
                self.tree.nodes.contains_key(path).then(|| self.tree.children(path)),
            ),
        };
        self.replies.push_back((self.events_sent, ask, answer));
    }

    fn deliver_event(&mut self) {
        if let Some((path, change, zxid)) = self.events.pop_front() {
            self.events_delivered += 1;
            self.mirror.changed(&mut self.contents, &path, change, self.with_zxids.then_some(zxid));
        }
    }

    /// Delivers the next server reply to the cache, after first delivering all watch events that the server
    /// sent before that reply. Events sent after the reply may already have been delivered.
    fn deliver_reply(&mut self) {
        let Some((events_before, ask, answer)) = self.replies.pop_front() else { return };
        while self.events_delivered < events_before {
            self.deliver_event();
        }
        self.mirror.handle_reply(&mut self.contents, ask, answer);
    }

    fn send_read(&mut self) {
        self.sent.extend(self.mirror.next_read());
    }

    fn disconnect(&mut self) {
        self.connected = false;
        self.mirror.lost();
        self.sent.clear();
        self.replies.clear();
        self.events.clear();
        (self.events_delivered, self.events_sent) = (0, 0);
    }

    fn connect(&mut self) {
        self.connected = true;
        self.mirror.begin(&self.contents);
    }

    fn step(&mut self) {
        match self.rng.u8(..100) {
            0..=24 => self.change_something(),
            25..=44 => self.serve(),
            45..=59 => self.deliver_event(),
            60..=74 => self.deliver_reply(),
            75..=79 => self.mirror.store_listed(&mut self.contents, 1),
            80..=96 => self.send_read(),
            _ if self.connected => self.disconnect(),
            _ => self.connect(),
        }
        self.listen();
    }

    fn listen(&mut self) {
        for event in self.mirror.take_events() {
            self.listener.apply(event);
        }
    }

    fn finish(&mut self) {
        if !self.connected {
            self.connect();
        }
        for _ in 0..10_000 {
            self.send_read();
            self.serve();
            self.deliver_event();
            self.deliver_reply();
            self.mirror.store_listed(&mut self.contents, 1);
        }
        self.listen();
    }
}

fn shown(contents: &Contents) -> Vec<(&str, i64, &[u8])> {
    contents.values().map(|node| (node.path.as_str(), node.stat.mzxid, &*node.data)).collect()
}

#[test]
fn cache_converges_to_the_tree_under_random_delays_and_disconnects() {
    type Wanted = fn(&str) -> bool;
    let forms: [(usize, usize, Wanted); 4] = [
        (0, usize::MAX, |path| path == "/r" || path.starts_with("/r/")),
        (0, 0, |path| path == "/r"),
        (1, 1, |path| matches!(path, "/r/a" | "/r/b")),
        (0, 2, |path| path == "/r" || path.starts_with("/r/") && path != "/r/a/x/deep"),
    ];
    for seed in 0..4_000 {
        let (depth_min, depth_max, wanted) = forms[seed as usize % forms.len()];
        let mut run = Run::new(seed, scope("/r", depth_min, depth_max));
        for _ in 0..run.rng.usize(..600) {
            run.step();
        }
        run.finish();
        assert!(run.mirror.is_in_sync(), "seed {seed}");
        let tree: Vec<_> = run.tree.nodes.iter().filter(|(path, _)| wanted(path)).collect();
        let expected: Vec<_> =
            tree.iter().map(|(path, (data, stat))| (path.as_str(), stat.mzxid, &**data)).collect();
        assert_eq!(shown(&run.contents), expected, "seed {seed}");
        assert_eq!(shown(&run.listener.nodes), expected, "seed {seed}: contents rebuilt from events");
        assert_eq!((run.listener.initialized, run.listener.suspended), (1, false), "seed {seed}");
    }
}

#[test]
fn cache_rereads_only_the_changed_znodes_after_reconnecting() {
    let mut run = Run::new(1, scope("/r", 0, usize::MAX));
    for path in ["/r", "/r/a", "/r/a/x", "/r/b"] {
        run.tree.change(path, false);
    }
    run.finish();
    run.disconnect();
    run.tree.change("/r/b", false);
    run.connect();
    let mut asked = Vec::new();
    loop {
        while let Some(ask) = run.mirror.next_read() {
            asked.push(ask.clone());
            run.sent.push_back(ask);
        }
        if run.sent.is_empty() {
            break;
        }
        run.serve();
        run.deliver_reply();
    }
    let stat = |path: &str| CacheRead::Stat(path.to_owned());
    let data = CacheRead::Data("/r/b".to_owned());
    assert_eq!(asked, [stat("/r"), stat("/r/a"), stat("/r/a/x"), stat("/r/b"), data]);
}

#[test]
fn cache_has_only_one_read_in_flight_per_znode_despite_repeated_events() {
    let mut run = Run::new(1, scope("/r", 0, 0));
    run.tree.change("/r", false);
    run.finish();
    for _ in 0..100 {
        run.tree.change("/r", false);
        run.mirror.changed(&mut run.contents, "/r", Change::Written, None);
    }
    assert!(run.mirror.next_read().is_some());
    run.mirror.changed(&mut run.contents, "/r", Change::Written, None);
    assert_eq!(run.mirror.next_read(), None);
}

#[test]
fn node_rejected_by_cache_filter_excludes_its_subtree() {
    let accept = |path: &str| !path.ends_with("/b");
    let mut run = Run::new(1, Scope { accept: Some(Box::new(accept)), ..scope("/r", 0, usize::MAX) });
    for path in ["/r", "/r/a", "/r/b", "/r/b/y"] {
        run.tree.change(path, false);
    }
    run.finish();
    run.mirror.changed(&mut run.contents, "/r/b/y", Change::Written, None);
    assert_eq!(run.mirror.next_read(), None);
    assert_eq!(run.contents.keys().collect::<Vec<_>>(), ["/r", "/r/a"]);
}

#[test]
fn cache_of_the_root_path_loads_the_root_znode_and_its_children() {
    let mut mirror = Mirror::new(scope("/", 0, usize::MAX));
    let mut contents = Contents::new();
    mirror.begin(&contents);
    assert_eq!(mirror.next_read(), Some(CacheRead::Data("/".to_owned())));
    let stat = Stat { num_children: 1, ..Stat::default() };
    mirror.handle_reply(
        &mut contents,
        CacheRead::Data("/".to_owned()),
        CacheReadResult::Data(Some((Bytes::new(), stat))),
    );
    assert_eq!(mirror.next_read(), Some(CacheRead::Listing("/".to_owned())));
    mirror.handle_reply(&mut contents, CacheRead::Listing("/".to_owned()), CacheReadResult::Listing(None));
    assert_eq!(mirror.next_read(), Some(CacheRead::Children("/".to_owned())));
    mirror.handle_reply(
        &mut contents,
        CacheRead::Children("/".to_owned()),
        CacheReadResult::Children(Some(vec!["a".to_owned()])),
    );
    assert_eq!(mirror.next_read(), Some(CacheRead::Data("/a".to_owned())));
}

#[test]
fn cache_reports_a_failed_read_as_an_event_and_still_finishes_loading() {
    let mut mirror = Mirror::new(scope("/r", 0, usize::MAX));
    let mut contents = Contents::new();
    mirror.begin(&contents);
    let ask = mirror.next_read().unwrap();
    mirror.handle_read_error(ask, zabra_client::Error::BadArgument("refused".to_owned()));
    assert!(mirror.is_in_sync());
    let events = mirror.take_events();
    assert!(
        matches!(&events[..], [CacheEvent::Failed { path, .. }, CacheEvent::Initialized] if path == "/r")
    );
    mirror.changed(&mut contents, "/r", Change::Written, None);
    assert_eq!(mirror.next_read(), Some(CacheRead::Data("/r".to_owned())));
}

#[test]
fn listing_cached_children_skips_deeper_descendants_and_similarly_named_paths() {
    let node = |path: &str| {
        let node = CachedNode { path: path.to_owned(), data: Bytes::new(), stat: Stat::default() };
        (path.to_owned(), std::sync::Arc::new(node))
    };
    let paths = [
        "/",
        "/t",
        "/t!",
        "/t/a",
        "/t/a!",
        "/t/a!/x",
        "/t/a-b",
        "/t/a/x",
        "/t/a/x/y",
        "/t/a/\u{10fffe}",
        "/t/a0",
        "/t/z/only-below",
        "/t0",
        "/u",
    ];
    let contents: Contents = paths.map(node).into();
    let children =
        |parent: &str| children_in(&contents, parent).map(|node| node.path.clone()).collect::<Vec<_>>();
    assert_eq!(children("/t"), ["/t/a", "/t/a!", "/t/a-b", "/t/a0"]);
    assert_eq!(children("/"), ["/t", "/t!", "/t0", "/u"]);
    assert_eq!(children("/t/a"), ["/t/a/x", "/t/a/\u{10fffe}"]);
    assert!(children("/u").is_empty() && children("/nothing").is_empty());
}

#[test]
fn load_finishes_while_the_root_is_written_frequently() {
    let mut run = Run::new(1, scope("/r", 0, usize::MAX));
    let mut path = String::from("/r");
    for _ in 0..20 {
        run.tree.change(&path, false).unwrap();
        path += "/a";
    }
    run.connect();
    for round in 0..1000 {
        // A walk of the tree takes longer than the pause between two writes.
        if round % 5 == 0 {
            run.events.extend(run.tree.change("/r", false));
            run.events_sent += 1;
        }
        run.send_read();
        run.serve();
        run.deliver_event();
        run.deliver_reply();
        run.mirror.store_listed(&mut run.contents, 1);
    }
    run.listen();
    assert_eq!((run.listener.initialized, run.contents.len()), (1, 20));
}

#[test]
fn new_znode_is_stored_after_an_earlier_change_of_a_znode_that_was_being_read() {
    let mut run = Run::new(1, scope("/r", 0, usize::MAX));
    run.tree.change("/r", false);
    run.finish();
    for transaction in [&["/r/record"][..], &["/r/record", "/r/marker"]] {
        for path in transaction {
            run.events.extend(run.tree.change(path, false));
            run.events_sent += 1;
            run.deliver_event();
        }
        run.sent.extend(std::iter::from_fn(|| run.mirror.next_read()));
        run.serve();
    }
    for _ in 0..3 {
        run.serve();
        run.deliver_reply();
        run.sent.extend(std::iter::from_fn(|| run.mirror.next_read()));
        if run.contents.contains_key("/r/marker") {
            assert_eq!(run.contents["/r/record"].stat.version, 1);
        }
    }
    assert!(run.contents.contains_key("/r/marker"));
}

#[test]
fn new_znode_never_overtakes_earlier_changes_under_random_delays() {
    for seed in 0..100 {
        let mut run = Run::new(seed, scope("/r", 0, usize::MAX));
        run.tree.change("/r", false);
        run.connect();
        for step in 0..300 {
            match run.rng.u8(..12) {
                0 => {
                    let created = run.tree.change(&format!("/r/marker{step}"), false);
                    run.events_sent += usize::from(created.is_some());
                    run.events.extend(created);
                }
                1..=3 => run.change_something(),
                4..=6 => run.serve(),
                7..=9 => run.deliver_reply(),
                _ => run.deliver_event(),
            }
            run.mirror.store_listed(&mut run.contents, 1);
            run.sent.extend(std::iter::from_fn(|| run.mirror.next_read()));
            let markers = run.contents.values().filter(|node| node.path.contains("marker"));
            let latest = markers.map(|node| node.stat.czxid).max().unwrap_or(0);
            for (path, (_, stat)) in &run.tree.nodes {
                if run.mirror.is_in_sync() && stat.mzxid < latest && path.starts_with("/r/") {
                    let cached = run.contents.get(path).map(|node| node.stat.mzxid);
                    assert_eq!(cached, Some(stat.mzxid), "seed {seed}: {path}");
                }
            }
        }
    }
}
