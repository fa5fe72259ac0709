//! Public items of the Rust libraries, such as `pub fn zabra_client::Client::get(&self, &str) -> zabra_client::Get`.

use std::collections::BTreeSet;
use std::process::Command;

use crate::Result;
use crate::compare::Rules;
use crate::entries::Entries;
use crate::subject::Subject;

const LIBRARIES: [&str; 3] = ["zabra-client", "zabra-recipes", "zabra-embedded"];

/// The name of an internal crate. Its types count as public API only if one of the public libraries
/// re-exports them.
const SHARED_TYPES: &str = "zabra-types";

pub(super) const RULES: Rules =
    Rules { may_be_absent: |_, _| false, addition_breaks: extends_exhaustive_item };

pub(super) fn observe(subject: &Subject) -> Result<Entries> {
    let mut entries = Entries::default();
    for library in LIBRARIES {
        entries.extend(public_items(subject, library)?);
    }
    let reexported: BTreeSet<_> =
        entries.after("pub use ").filter_map(|path| path.rsplit("::").next()).map(str::to_owned).collect();
    let is_reexported = |item: &String| item.split(|c| !is_name(c)).any(|name| reexported.contains(name));
    entries.extend(public_items(subject, SHARED_TYPES)?.into_iter().filter(is_reexported));
    Ok(entries)
}

fn public_items(subject: &Subject, library: &str) -> Result<Vec<String>> {
    // Changing RUSTC_BOOTSTRAP reruns build scripts, which would invalidate the main target directory.
    let target = subject.checkout.join("target/promises");
    let status = Command::new("cargo")
        .args(["rustdoc", "--quiet", "--package", library, "--lib", "--target-dir"])
        .arg(&target)
        .args(["--", "-Zunstable-options", "--output-format", "json"])
        .current_dir(&subject.checkout)
        // JSON output is unstable; this variable enables it on the stable toolchain.
        .env("RUSTC_BOOTSTRAP", "1")
        .status()?;
    if !status.success() {
        return Err(format!("cargo rustdoc failed for {library}; see its output above").into());
    }
    let file = target.join("doc").join(format!("{}.json", library.replace('-', "_")));
    let api = public_api::Builder::from_rustdoc_json(&file)
        .omit_blanket_impls(true)
        .omit_auto_trait_impls(true)
        .build()
        .map_err(|error| {
            format!(
                "cannot read {}: {error}; update the public-api crate to match the toolchain",
                file.display()
            )
        })?;
    Ok(api.items().map(|item| item.to_string()).collect())
}

/// Returns whether adding `item` to the Rust API breaks existing programs. This is the case for a new variant
/// of an exhaustive enum, a new field of an exhaustive struct, or a new item of a trait.
fn extends_exhaustive_item(released: &Entries, item: &str) -> bool {
    let Some(rest) = item.strip_prefix("pub ") else { return false };
    let (is_associated, path) = match rest.split_once(' ') {
        Some(("fn" | "type" | "const", rest)) => (true, leading_path(rest)),
        _ => (false, leading_path(rest)),
    };
    let Some((parent, _)) = path.rsplit_once("::") else { return false };
    if is_associated {
        return declares(released, "pub trait", parent);
    }
    let is_non_exhaustive = ["enum", "struct"]
        .iter()
        .any(|kind| declares(released, &format!("#[non_exhaustive] pub {kind}"), parent));
    !is_non_exhaustive && released.after(&format!("pub {parent}::")).next().is_some()
}

fn declares(entries: &Entries, kind: &str, path: &str) -> bool {
    let ends_path = |rest: &str| !rest.starts_with(|c| c == ':' || is_name(c)) || rest.starts_with(": ");
    entries.after(&format!("{kind} {path}")).any(ends_path)
}

fn leading_path(text: &str) -> &str {
    let end = text.find(|c| c != ':' && !is_name(c)).unwrap_or(text.len());
    text[..end].trim_end_matches(':')
}

fn is_name(c: char) -> bool {
    c.is_alphanumeric() || c == '_'
}

#[cfg(test)]
mod tests {
    use super::*;

    fn breaks(item: &str) -> bool {
        let released = "\
            pub enum a::Colour\npub a::Colour::Red\n#[non_exhaustive] pub enum a::Shape\npub a::Shape::Round\n\
            pub struct a::Size\npub a::Size::width: u32\npub struct a::Zoo\npub fn a::Zoo::len(&self) -> usize\n\
            pub trait a::Paint\npub fn a::Paint::dry(&self)\n";
        (RULES.addition_breaks)(&Entries::parse(released), item)
    }

    #[test]
    fn adding_a_member_to_an_exhaustive_enum_struct_or_trait_is_a_breaking_change() {
        for item in ["pub a::Colour::Blue", "pub a::Size::height: u32", "pub fn a::Paint::wet(&self)"] {
            assert!(breaks(item), "{item}");
        }
    }

    #[test]
    fn adding_a_public_item_or_a_variant_of_a_non_exhaustive_enum_is_not_a_breaking_change() {
        for item in [
            "pub a::Shape::Flat",
            "pub fn a::Zoo::is_empty(&self) -> bool",
            "pub enum a::Colours",
            "pub fn a::new()",
        ] {
            assert!(!breaks(item), "{item}");
        }
    }
}
