use std::io;
use std::path::Path;

use anyhow::Result;

use super::{graph, scan};

/// Returns the import cycle report for a crate made of `files`, the first of which is the crate root.
fn report(files: &[(&str, &str)]) -> Result<String> {
    let read = |path: &Path| {
        let file = files.iter().find(|(name, _)| Path::new(name) == path);
        file.map(|(_, text)| (*text).to_owned()).ok_or(io::Error::from(io::ErrorKind::NotFound))
    };
    let imports = scan::imports(Path::new(files[0].0), &read)?;
    Ok(graph::cycles(&imports).iter().map(ToString::to_string).collect())
}

/// Returns whether the import cycle check treats `code`, placed in module `a`, as an import of module `b`. In
/// the test crate `b` imports `a`, so such an import shows up as a cycle.
fn imports_b(root: &str, code: &str) -> bool {
    let root = format!("mod a; mod b; {root}");
    let b = "use crate::a::A; pub struct B; #[macro_export] macro_rules! exported { () => {} }";
    !report(&[("lib.rs", &root), ("a.rs", code), ("b.rs", b)]).unwrap().is_empty()
}

#[test]
fn dependency_cycle_is_reported_with_the_file_and_line_of_each_import() {
    let files = [
        (
            "src/lib.rs",
            "mod a; mod b; #[path = \"other.rs\"] mod c; mod above { use crate::a; } mod below {}",
        ),
        ("src/a.rs", "use crate::{\n    below::X,\n    b::{B, C},\n};"),
        ("src/b/mod.rs", "mod inner;"),
        ("src/b/inner.rs", "\nfn f() { super::super::c::f() }"),
        ("src/other.rs", "use super::a::A;"),
    ];
    assert_eq!(
        report(&files).unwrap(),
        "import cycle between a, b, c\n  a -> b: src/a.rs:3 (B, C)\n  b -> c: src/b/inner.rs:2 (f)\n  \
         c -> a: src/other.rs:1 (A)\n"
    );
}

#[test]
fn independent_dependency_cycles_are_reported_separately() {
    let root = "mod a { use crate::{b, c}; } mod b { use crate::a; } mod c { use crate::d; } mod d { use crate::c; }";
    let report = report(&[("lib.rs", root)]).unwrap();
    let titles = Vec::from_iter(report.lines().filter(|line| !line.starts_with(' ')));
    assert_eq!(titles, ["import cycle between a, b", "import cycle between c, d"]);
}

#[test]
fn import_scanner_detects_a_module_dependency_in_every_supported_syntax() {
    for code in [
        "use crate::b;",
        "use crate::{a::A, b::{self as other}};",
        "use {std::io, super::b::*};",
        "use super::*;",
        "mod inner { use super::super::b::B; }",
        "fn f(_: Vec<crate::b::B>) {}",
        "fn f() { <crate::b::B as Default>::default(); }",
        "fn f() { println!(\"{}\", [crate::b::B]); }",
        "fn f() { m!(key: super::b::B); }",
        "fn f() { crate::exported!(); }",
        "macro_rules! m { () => { $crate::b::B }; }",
        "m! { use crate::{a::A, b::B}; }",
        "#[arg(value_parser = crate::b::parse)] struct A;",
        "#[serde(with = \"crate::b\")] struct A;",
        "#[cfg(doc)] use crate::b::B;",
        "#[cfg(not(test))] use crate::b::B;",
        "#[cfg(any(test, feature = \"testing\"))] use crate::b::B;",
        "#[cfg(test)] fn f() {} fn g(_: crate::b::B) {}",
        "struct A { #[cfg(test)] x: u8, y: crate::b::B }",
    ] {
        assert!(imports_b("", code), "{code}");
    }
}

#[test]
fn importing_an_item_reexported_by_the_crate_root_counts_as_importing_its_module() {
    for root in [
        "pub use b::B;",
        "use crate::b::{C as B};",
        "pub use self::b::*;",
        "use b::inner::{self}; pub use inner::B;",
    ] {
        assert!(imports_b(root, "use crate::B;"), "{root}");
    }
    for root in ["pub struct B;", "pub use other_crate::B;", "use B::B;", "#[cfg(test)] use b::B;"] {
        assert!(!imports_b(root, "use crate::B;"), "{root}");
    }
}

#[test]
fn import_scan_ignores_comments_strings_and_test_code() {
    for code in [
        "// use crate::b::B;\n/* crate::b */ /// [`crate::b::B`]\nstruct A;",
        "fn f() { println!(\"crate::b::B\"); }",
        "mod b {} mod inner { use super::b; }",
        "use other::b::B;",
        "#[cfg(test)] use crate::b::B;",
        "#[cfg(test)] mod tests { use crate::b::B; }",
        "#[cfg(test)] mod tests;",
        "#![cfg(test)] use crate::b::B;",
        "#[cfg(all(unix, test))] fn f(_: u8, _: crate::b::B) { crate::b::f(); m!(crate::b::B); }",
        "impl A { #[cfg(test)] fn f() -> crate::b::B {} }",
        "struct A { #[cfg(test)] x: Map<u8, crate::b::B> }",
        "fn f() { #[cfg(test)] crate::b::f(); #[cfg(test)] let x = crate::b::B; }",
    ] {
        assert!(!imports_b("", code), "{code}");
    }
}

#[test]
fn a_missing_or_malformed_file_is_an_error() {
    assert_eq!(report(&[("lib.rs", "mod a;")]).unwrap_err().to_string(), "cannot read a/mod.rs");
    let error = report(&[("lib.rs", "\nfn 1() {}")]).unwrap_err().to_string();
    assert!(error.starts_with("cannot parse lib.rs:2: "), "{error}");
}

/// Returns the first line of the report about each cycle in a crate of one file.
fn titles(root: &str) -> Vec<String> {
    let report = report(&[("lib.rs", root)]).unwrap();
    report.lines().filter_map(|line| line.strip_prefix("import cycle between ")).map(Into::into).collect()
}

/// Like [`imports_b`], for the submodules `a` and `b` of the module `top::parent`.
fn imports_nested_b(parent: &str, code: &str) -> bool {
    let b = "use super::a::A; use super::c::C; pub struct B; pub fn b() {}";
    let parent = format!("mod a {{ {code} }} mod b {{ {b} }} mod c {{ pub struct C; }} {parent}");
    let titles = titles(&format!("mod b {{}} mod top {{ mod b {{}} mod parent {{ {parent} }} }}"));
    assert!(titles.iter().all(|title| title == "top::parent::a, top::parent::b"), "{titles:?}");
    !titles.is_empty()
}

#[test]
fn nested_cycle_is_reported_at_the_depth_where_the_modules_are_siblings() {
    let files = [
        ("lib.rs", "mod top;"),
        ("top/mod.rs", "mod a; mod b;"),
        ("top/a.rs", "mod inner;"),
        ("top/a/inner.rs", "use crate::top::b::deep::B;"),
        ("top/b.rs", "mod deep {\n use super::super::a::inner::A; }"),
    ];
    assert_eq!(
        report(&files).unwrap(),
        "import cycle between top::a, top::b\n  top::a -> top::b: top/a/inner.rs:1 (deep)\n  \
         top::b -> top::a: top/b.rs:2 (inner)\n"
    );
}

#[test]
fn modules_with_equal_names_and_different_parents_form_no_cycle() {
    let root = "mod x { mod a { use super::b; } mod b {} } mod y { mod a {} mod b { use super::a; } }";
    assert_eq!(titles(root), [""; 0]);
}

#[test]
fn nested_import_is_found_through_every_kind_of_path() {
    for (parent, code) in [
        ("", "use super::b::B;"),
        ("", "use self::super::b::B;"),
        ("", "use crate::top::parent::b::B;"),
        ("", "use crate::{b as other, top::{parent::{c, b::{self}}}};"),
        ("", "use super::super::parent::b::*;"),
        ("", "use super::*;"),
        ("", "mod inner { fn f() { super::super::b::b() } }"),
        ("", "m!(super::b::B);"),
        ("", "use crate::top::parent; fn f(_: parent::b::B) {}"),
        ("", "use crate::top::{self as t}; use self::t::parent::b;"),
        ("", "use crate::top::*; fn f(_: parent::b::B) {}"),
        ("use self::b::B;", "use super::B;"),
        ("pub use b::B as Renamed;", "use crate::top::parent::Renamed;"),
        ("pub use b::*;", "use super::B;"),
        ("pub use b::*; fn b() {}", "use super::B;"),
        ("pub use self::b::b;", "fn f() { super::b() }"),
        ("fn b() {}", "use super::b; fn f(_: b::B) {}"),
    ] {
        assert!(imports_nested_b(parent, code), "{parent} {code}");
    }
}

#[test]
fn nested_import_is_not_confused_with_other_items_of_the_same_name() {
    for (parent, code) in [
        ("", "use crate::b::B;"),
        ("", "use super::super::b::B;"),
        ("", "mod b {} use self::b::B;"),
        ("", "use b::B;"),
        ("", "pub(in crate::top::parent) struct A;"),
        ("fn b() {}", "fn f() { super::b() }"),
        ("pub use b::*; pub struct B;", "use super::B;"),
        ("pub use b::*; pub use c::*;", "use super::C;"),
        ("use super::*; use a::*;", "use super::Missing;"),
    ] {
        assert!(!imports_nested_b(parent, code), "{parent} {code}");
    }
}

#[test]
fn nested_test_modules_are_not_counted() {
    assert!(!imports_nested_b("", "#[cfg(test)] mod tests { use super::super::b::B; }"));
    assert!(!imports_nested_b("#[cfg(test)] mod tests { use super::a; }", "use super::tests::T;"));
}
