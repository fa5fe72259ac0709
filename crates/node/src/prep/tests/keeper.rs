//! Tests ClickHouse Keeper's writes, with earlier transactions prepared but not applied.

use super::*;
use crate::{WriteOutline, makes_ephemeral, refuse_to_forward};
use KeeperError::{BadArguments, BadVersion, NoAuth, NoNode, NodeExists, NotEmpty};
use alloc::collections::BTreeMap;
use alloc::format;
use proptest::prelude::*;
use zabra_proto::{Reader, ReplyHeader, get_stat, put_stat};
use zabra_types::{Perms, Stat, parent_of};

fn with_op(op: OpCode, (_, body): RawRequest) -> RawRequest {
    (op, body)
}

fn remove_recursive(path: &str, limit: i32) -> RawRequest {
    with_op(OpCode::RemoveRecursive, delete(path, limit))
}

fn keeper_multi(parts: &[RawRequest]) -> RawRequest {
    with_op(OpCode::KeeperMulti, multi(parts))
}

/// An operation, a path, and a number that is a version, a limit or a count of children.
type Part = (OpCode, &'static str, i32);

/// The type, error code and path of a result.
type Answer = (i32, i32, String);

fn encode(&(op, path, number): &Part) -> RawRequest {
    match op {
        OpCode::Create | OpCode::CreateIfNotExists => with_op(op, create(path, 0)),
        OpCode::SetData => set_data(path, b"x", number),
        OpCode::RemoveRecursive => remove_recursive(path, number + 3),
        OpCode::CheckStat => {
            let any = get_stat(&mut Reader::new(&[0xff; Stat::WIRE_LEN])).unwrap();
            let (_, mut body) = delete(path, -1);
            put_stat(&mut body, &Stat { num_children: number, ..any });
            (op, body)
        }
        _ => with_op(op, delete(path, number)),
    }
}

/// The version of each node other than the root.
#[derive(Clone, Debug, Default)]
struct Model(BTreeMap<&'static str, i32>);

impl Model {
    fn run(&mut self, &(op, path, number): &Part) -> Result<Answer, KeeperError> {
        let version = self.0.get(path).copied();
        let matches = version.is_some_and(|version| number == -1 || number == version);
        let below: Vec<_> =
            self.0.keys().copied().filter(|key| key.starts_with(&format!("{path}/"))).collect();
        let children = below.iter().filter(|key| parent_of(key) == Some(path)).count() as i32;
        let has_parent = parent_of(path).is_some_and(|parent| parent == "/" || self.0.contains_key(parent));
        let mut created = "";
        match op {
            OpCode::Create if version.is_some() => return Err(NodeExists),
            OpCode::Create | OpCode::CreateIfNotExists if !has_parent => return Err(NoNode),
            OpCode::Create | OpCode::CreateIfNotExists => {
                self.0.entry(path).or_insert(0);
                created = path;
            }
            OpCode::SetData | OpCode::CheckStat if version.is_none() => return Err(NoNode),
            OpCode::SetData if !matches => return Err(BadVersion),
            OpCode::SetData => *self.0.get_mut(path).unwrap() += 1,
            OpCode::CheckStat if number != -1 && number != children => return Err(BadVersion),
            OpCode::CheckNotExists if matches => return Err(NodeExists),
            OpCode::TryRemove if matches && children == 0 => drop(self.0.remove(path)),
            OpCode::RemoveRecursive if below.len() as i32 + 1 > number + 3 => return Err(NotEmpty),
            OpCode::RemoveRecursive => self.0.retain(|key, _| *key != path && !below.contains(key)),
            _ => {}
        }
        Ok((op.code(), 0, created.into()))
    }

    fn run_multi(&mut self, parts: &[Part]) -> Vec<Answer> {
        let mut after = self.clone();
        let mut answers = Vec::new();
        for (failed, part) in parts.iter().enumerate() {
            match after.run(part) {
                Ok(answer) => answers.push(answer),
                Err(error) => {
                    let codes = core::iter::repeat_n(0, failed).chain([error.code()]).chain([-2; 8]);
                    return codes.take(parts.len()).map(|code| (-1, code, String::new())).collect();
                }
            }
        }
        *self = after;
        answers
    }
}

fn read_answer(reader: &mut Reader<'_>, op: i32, err: i32) -> Answer {
    let mut path = String::new();
    match OpCode::from_code(op).unwrap() {
        OpCode::Error => assert_eq!(reader.i32("err"), Ok(err)),
        _ if err != 0 => {}
        OpCode::Create | OpCode::CreateIfNotExists => path = reader.required_text("path").unwrap().into(),
        OpCode::SetData => drop(get_stat(reader).unwrap()),
        _ => {}
    }
    (op, err, path)
}

/// Applies the oldest proposal, which must be for `request`, and decodes the reply.
fn apply(world: &mut World, (op, body): &RawRequest) -> Vec<Answer> {
    let outline = WriteOutline::new(*op, body, world.limit);
    let reply =
        world.apply_with(|out, applied, zxid| outline.put_reply(out, applied.header.cxid, applied, zxid));
    let mut reader = Reader::new(&reply[4..]);
    let header = ReplyHeader::decode(&mut reader).unwrap();
    let mut answers = Vec::new();
    if *op == OpCode::KeeperMulti {
        while let MultiHeader { op, done: false, err } = MultiHeader::decode(&mut reader).unwrap() {
            answers.push(read_answer(&mut reader, op, err));
        }
    } else {
        answers.push(read_answer(&mut reader, op.code(), header.err));
    }
    assert_eq!(reader.rest(), []);
    answers
}

const PATHS: [&str; 8] = ["/a", "/a", "/a/x", "/a/y", "/a/x/deep", "/a/x-1", "/ab", "/ab/z"];

fn part() -> impl Strategy<Value = Part> {
    use OpCode::{CheckNotExists, CheckStat, Create, CreateIfNotExists, RemoveRecursive, SetData, TryRemove};
    let rare =
        prop::sample::select(vec![Create, SetData, CheckNotExists, CheckStat, TryRemove, RemoveRecursive]);
    (prop_oneof![Just(CreateIfNotExists), rare], prop::sample::select(&PATHS[..]), -1..3)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(100))]

    #[test]
    fn replies_and_tree_match_a_model_however_many_transactions_are_unapplied(
        steps in prop::collection::vec((prop::collection::vec(part(), 1..5), any::<bool>(), 0..8_usize), 1..40),
    ) {
        let (mut world, mut at_once, mut model) = (World::new(extended()), World::new(extended()), Model::default());
        let mut waiting = VecDeque::new();
        for (parts, alone, unapplied_max) in steps {
            let first = encode(&parts[0]);
            let (request, expected) = if alone && first.0.is_extension() && first.0.class() == zabra_proto::OpClass::Write {
                let answer = model.run(&parts[0]).unwrap_or_else(|error| (first.0.code(), error.code(), String::new()));
                (first, vec![answer])
            } else {
                (keeper_multi(&parts.iter().map(encode).collect::<Vec<_>>()), model.run_multi(&parts))
            };
            prop_assert_eq!(world.prepare(BOB, &request), at_once.prepare(BOB, &request));
            at_once.apply_all();
            waiting.push_back((request, expected));
            while waiting.len() > unapplied_max * 2 {
                let (request, expected) = waiting.pop_front().unwrap();
                prop_assert_eq!(apply(&mut world, &request), expected);
            }
        }
        for (request, expected) in waiting {
            prop_assert_eq!(apply(&mut world, &request), expected);
        }
        for path in PATHS {
            prop_assert_eq!(world.tree.get(path).map(|node| node.version()), model.0.get(path).copied());
        }
    }
}

#[test]
fn writes_are_logged_as_zookeeper_records() {
    let mut world = World::new(extended());
    let mut logged = |request: RawRequest| shown(&world.prepare(BOB, &request));
    let ensure = |path, flags| with_op(OpCode::CreateIfNotExists, create(path, flags));
    assert_eq!(logged(ensure("/a", 0)), "create /a 1");
    assert_eq!(logged(ensure("/a", 0)), "check /a -1");
    assert_eq!(logged(ensure("/a/s", 2)), "error -8");
    assert_eq!(logged(ensure("/a/e", 1)), "create /a/e 1 eph");
    assert_eq!(logged(with_op(OpCode::TryRemove, delete("/a", -1))), "check /a -1");
    let failing = keeper_multi(&[remove_recursive("/a", 2), check("/a", 0), check("/", -1)]);
    assert_eq!(logged(failing), "error 0; error -101; error -2");
    assert_eq!(logged(remove_recursive("/a", 2)), "delete /a/e; delete /a");
    assert_eq!(logged(remove_recursive("/a", 2)), "check /a -1");
    assert_eq!(logged(multi(&[remove_recursive("/a", 2)])), "error -5", "an ordinary multi has no such part");
}

#[test]
fn writes_need_permissions_and_spare_the_system_nodes() {
    let mut world = World::new(extended());
    let locked = [Acl::new(Perms::ALL, "digest", "alice:x")];
    let create_locked = create_with(OpCode::Create, Some("/a/locked"), None, Some(&locked), 0, 0);
    world.set_up(ALICE, &[create("/a", 0), create_locked, create("/a/locked/x", 0)]);
    for op in [OpCode::CreateIfNotExists, OpCode::TryRemove, OpCode::RemoveRecursive, OpCode::CheckNotExists]
    {
        let request = keeper_multi(&[encode(&(op, "/a/locked/new", 7))]);
        assert_eq!(shown(&world.prepare(BOB, &request)), "error -102", "{op:?}");
    }
    assert_eq!(world.run(BOB, &encode(&(OpCode::CreateIfNotExists, "/a/locked/x", 0))), Ok(()));
    for check in [(OpCode::CheckStat, "/a/locked", -1), (OpCode::CheckNotExists, "/a/locked", 7)] {
        assert_eq!(shown(&world.prepare(BOB, &keeper_multi(&[encode(&check)]))), "error -102", "{check:?}");
    }
    assert_eq!(world.run(BOB, &remove_recursive("/a", 9)), Err(NoAuth));
    for path in ["/", "/zookeeper", "/zookeeper/quota/a", "/a/", "a"] {
        assert_eq!(world.run(ROOT, &remove_recursive(path, 9)), Err(BadArguments), "{path}");
    }
    assert_eq!(world.run(ALICE, &remove_recursive("/a", 9)), Ok(()));
    assert!(world.tree.get("/a").is_none());
}

#[test]
fn recursive_removal_fails_if_its_transaction_would_be_too_large() {
    let mut world = World::new(extended());
    let children: Vec<_> = (0..4096).map(|n| create(&format!("/a/{n}"), 0)).collect();
    world.set_up(BOB, &[create("/a", 0), multi(&children)]);
    assert_eq!(world.run(BOB, &remove_recursive("/a", -1)), Err(NotEmpty));
    world.set_up(BOB, &[delete("/a/0", -1)]);
    world.limit = FieldLimit(50_000);
    assert_eq!(world.run(BOB, &remove_recursive("/a", -1)), Err(NotEmpty));
    world.limit = FieldLimit::default();
    assert_eq!(world.run(BOB, &remove_recursive("/a", -1)), Ok(()));
}

#[test]
fn learner_forwards_well_formed_writes_and_recognizes_ephemeral_creates() {
    let limit = FieldLimit::default();
    let alone = with_op(OpCode::CreateIfNotExists, create("/e", 1));
    for (op, body) in [keeper_multi(core::slice::from_ref(&alone)), alone] {
        assert!(makes_ephemeral(op, &body, limit));
        assert_eq!(refuse_to_forward(op, &body, limit), None);
        assert_eq!(refuse_to_forward(op, &body[..9], limit), Some(KeeperError::MarshallingError));
    }
}
