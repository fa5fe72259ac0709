//! Public names of the Python package, as `python_names.py` lists them.

use std::path::Path;
use std::process::Command;

use crate::Result;
use crate::entries::Entries;
use crate::subject::Subject;

/// Lists the public names of the Python package. If `with_imports` is set, the names that each module imports
/// are listed too, so a class that moved to another module still counts as present if its old module imports
/// it.
pub(super) fn observe(subject: &Subject, with_imports: bool) -> Result<Entries> {
    names(&subject.checkout.join("bindings/python/python/zabra"), with_imports)
}

fn names(package: &Path, with_imports: bool) -> Result<Entries> {
    let output = Command::new("python3")
        .arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("python_names.py"))
        .arg(package)
        .args(with_imports.then_some("--with-imports"))
        .output()
        .map_err(|error| format!("cannot run python3: {error}; install Python 3.15 or later"))?;
    if !output.status.success() {
        return Err(format!("python_names.py failed: {}", String::from_utf8_lossy(&output.stderr)).into());
    }
    Ok(Entries::parse(&String::from_utf8(output.stdout)?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::compare::{Rules, with_release};

    fn is_compatible(files: &[(&str, &str)]) -> bool {
        let observe = |files: &[(&str, &str)], with_imports| {
            let directory = tempfile::tempdir().unwrap();
            let package = directory.path().join("pkg");
            std::fs::create_dir(&package).unwrap();
            files.iter().for_each(|(name, text)| std::fs::write(package.join(name), text).unwrap());
            names(&package, with_imports).unwrap()
        };
        let released = observe(&[("api.py", "class Client:\n def get(self, path, watch=None): ...")], false);
        with_release(&released, &observe(files, true), &Entries::default(), Rules::DEFAULT).is_ok()
    }

    #[test]
    fn changing_a_python_method_signature_counts_as_a_breaking_change() {
        for method in [
            "def fetch(self, path, watch=None)",
            "def get(self, node, watch=None)",
            "def get(self, path, *, watch=None)",
            "def get(self, path, watch)",
            "def get(self, path, watch=True)",
            "def get(self, path, watch=None, *, timeout)",
            "async def get(self, path, watch=None)",
        ] {
            assert!(!is_compatible(&[("api.py", &format!("class Client:\n {method}: ..."))]), "{method}");
        }
    }

    #[test]
    fn moving_a_python_method_or_adding_an_optional_parameter_is_not_a_breaking_change() {
        let moved = "class Base:\n def get(self, path, watch=None, timeout=1): ...\nclass Client(Base): ...";
        assert!(is_compatible(&[("api.py", "from ._moved import Client"), ("_moved.py", moved)]));
    }
}
