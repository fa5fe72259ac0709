//! `security.auth_to_local`, compared with ZooKeeper's `KerberosName`.

use zabra_auth::sasl::kerberos::PrincipalNames;
use zabra_testkit::Rng;

use super::{ask_java, assert_no_differences, pick, rng};

#[rustfmt::skip]
const ATOMS: &[&str] = &[
    "a", "a", "b", "n", "K", "é", "1", "-", "_", " ", "#", "@", "<", "]", "}", "&", "~", ".", ".", ".", "HOME", r"\.", r"\@", r"\<", r"\>", r"\-",
    r"\é", r"\d", r"\D", r"\w", r"\W", r"\s", r"\S", r"\h", r"\H", r"\v", r"\V", r"\R", r"\x61", r"\x{e9}", r"\u0062", r"\0141", r"\cM", r"\e",
    r"\QA.B\E", r"\Q.\E", r"\Q\E", r"\Qa\\E", r"\p{Lower}", r"\p{Upper}", r"\P{Alpha}", r"\p{Alnum}", r"\p{Punct}", r"\p{XDigit}", r"\pL",
    r"\p{Lu}", r"\P{Ll}", r"\p{IsLatin}", r"\p{IsAlphabetic}", r"\p{IsLowercase}", r"\p{IsDigit}", r"\p{gc=Nd}", r"\p{javaLowerCase}",
];
const ANCHORS: &[&str] = &["^", "$", r"\A", r"\z", r"\Z", r"\b", r"\B"];
#[rustfmt::skip]
const CLASS_ITEMS: &[&str] = &[
    "a", "b", "n", "k", "É", "a-z", "A-Z", "0-9", "X-b", "-", "^", ".", "@", "~~", "--", "&", "$", " ", r"\]", r"\d", r"\w", r"\W", r"\s",
    r"\Q^-\E", r"\p{Lower}", r"\P{L}", "[:alpha:]", "[^a]", "[b-n]", "&&[^n]", "&&a-k", r"\x41-\x{5a}",
];
const QUANTIFIERS: &[&str] = &["*", "*", "+", "+", "?", "{2}", "{0,2}", "{1,}", "{0}"];
const FLAGS: &[&str] = &["(?i)", "(?i)", "(?iu)", "(?-i)", "(?s)", "(?m)", "(?d)", "(?x)", "(?U)"];
const INVALID_SYNTAX: &[&str] =
    &["*", "+", "{", "{1}", "{,2}", "{2,1}", "[", "(", "\\", r"\y", r"\E", r"\Q", r"\xg", r"\08"];
#[rustfmt::skip]
const NAME_PARTS: &[&str] = &[
    "a", "a", "a", "b", "nn", "an", "A", "k", "K", "\u{212a}", "é", "É", "1", "٣", "-", "_", ".", " ", "<", ":", "&", "~", "\r", "\u{85}", "A.B",
];

/// Generates a random regex whose groups nest at most `depth` levels. Use depth 0 for the `(regex)` filter of
/// an `auth_to_local` rule, which ends at the first `)` and so cannot contain groups.
fn pattern(rng: &mut Rng, depth: usize) -> String {
    let mut text = String::new();
    for _ in 0..=rng.below(3) {
        match rng.below(20) {
            0 => text += pick(rng, ANCHORS),
            1 => {
                text += "|";
                continue;
            }
            2 if depth > 0 => {
                text += pick(rng, FLAGS);
                continue;
            }
            3..7 if depth > 0 => {
                let open =
                    pick(rng, &["(", "(", "(", "(?:", "(?<g>", "(?i:", "(?>", "(?=", "(?!", "(?<=", "(?<!"]);
                text += &format!("{open}{})", pattern(rng, depth - 1));
            }
            7 if text.contains(')') => text += pick(rng, &[r"\1", r"\k<g>", r"\11"]),
            8..11 => {
                text += pick(rng, &["[", "[", "[^", "[]"]);
                text.extend((0..=rng.below(3)).map(|_| pick(rng, CLASS_ITEMS)));
                text += "]";
            }
            11 => {
                text += ".*";
                continue;
            }
            12 if rng.one_in(4) => text += pick(rng, INVALID_SYNTAX),
            _ => text += pick(rng, ATOMS),
        }
        if rng.one_in(3) {
            text += pick(rng, QUANTIFIERS);
            text += pick(rng, &["", "", "", "?", "+"]);
        }
    }
    text
}

fn rule(rng: &mut Rng) -> String {
    #[rustfmt::skip]
    let format = pick(rng, &[
        "1:$1", "1:$1", "1:$1", "1:$1", "1:$1@$0", "2:$1", "2:$2-$1", "2:$1@$0", "01:x$01", "1:$2", "1:$3", "3:$1", "1:", "1:\\$1",
    ]);
    let mut rule = format!("RULE:[{format}]");
    if rng.one_in(3) {
        rule += &format!("({}{})", pattern(rng, 0), pick(rng, &["", ".*"]));
    }
    if !rng.one_in(4) {
        let to =
            pick(rng, &["", "X", "X", "<$0>", "<$0>", "<$0>", "<$1>", "$10", "$2$1", "${g}", r"\$\\", "$00"]);
        let flags = if rng.one_in(4) { pick(rng, FLAGS) } else { "" };
        rule += &format!("s/{flags}{}/{to}/{}", pattern(rng, 2), pick(rng, &["", "g"]));
    }
    rule
}

fn case(rng: &mut Rng) -> Vec<String> {
    let mut rules = rule(rng);
    if rng.one_in(4) {
        rules += pick(rng, &["", " ", "\n\t"]);
        rules += &if rng.one_in(2) { rule(rng) } else { "DEFAULT".to_owned() };
    }
    let mut case = vec![rules];
    for _ in 0..8 {
        let name: String = (0..=rng.below(4)).map(|_| pick(rng, NAME_PARTS)).collect();
        case.push(format!("{name}{}@{}", pick(rng, &["", "", "", "/host"]), pick(rng, &["HOME", "A.B"])));
    }
    case
}

/// Returns whether `rules` might contain a repeated regex group that can match the empty string. For such
/// groups, Zabra is allowed to differ from Java (see `docs/reference/sasl.md`). May return false positives.
fn may_repeat_an_empty_group(rules: &str) -> bool {
    let rules = rules.replace(r"\Q\E", "").replace(' ', "");
    rules.match_indices(')').filter(|(end, _)| rules[end + 1..].starts_with(['*', '+', '{'])).any(
        |(end, _)| {
            let mut depth = 1;
            let start = rules[..end].rfind(|c| {
                depth += i32::from(c == ')') - i32::from(c == '(');
                depth == 0
            });
            let body = &rules[start.map_or(0, |start| start + 1)..end];
            body.is_empty() || body.contains(['*', '?', '{', '|', '^', '$', '#', '\\'])
        },
    )
}

#[test]
#[ignore = "needs ZooKeeper"]
fn random_auth_to_local_rules_yield_same_user_names_as_java() {
    let mut rng = rng();
    let cases: Vec<_> = (0..6_000).map(|_| case(&mut rng)).collect();
    let results = ask_java("rules", &[], &cases);
    let (mut differences, mut compared) = (Vec::new(), 0);
    for (case, java) in cases.iter().zip(results) {
        let rules = &case[0];
        match (PrincipalNames::new(rules, "HOME", true, true), java) {
            (Ok(_), Some(_)) if may_repeat_an_empty_group(rules) => {}
            (Ok(names), Some(java)) => {
                compared += 1;
                // Word boundaries differ beside characters outside ASCII; see `docs/reference/sasl.md`.
                let has_boundary = rules.contains(r"\b") || rules.contains(r"\B");
                let mut principals =
                    case[1..].iter().zip(java).filter(|(principal, _)| principal.is_ascii() || !has_boundary);
                differences.extend(principals.find_map(|(principal, java)| {
                    let ours = names.name_of(principal).unwrap_or_else(|_| "(refused)".to_owned());
                    (ours != java).then(|| format!("{rules} {principal:?}: Java {java:?}, Zabra {ours:?}"))
                }));
            }
            (Err(_), None) => {}
            // Unsupported constructs, which are listed in `docs/reference/sasl.md`.
            (Err(error), Some(_)) if error.why.contains("is not supported") => {}
            (Err(error), Some(_)) => {
                differences.push(format!("{rules}: only Java accepts it: {}", error.why))
            }
            // Java limits the length of a lookbehind.
            (Ok(_), None) if rules.contains("(?<=") || rules.contains("(?<!") => {}
            (Ok(_), None) => differences.push(format!("{rules}: only Zabra accepts it")),
        }
    }
    assert_no_differences(differences);
    assert!(compared > cases.len() * 3 / 4, "only {compared} rules were compared");
}
