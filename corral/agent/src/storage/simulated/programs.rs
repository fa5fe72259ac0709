//! Answers the command lines of `qemu-img` that Corral uses.

use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};
use tokio::net::UnixStream;

use super::{daemon, time};
use crate::error::Operation;
use crate::shared::process::Process;
use crate::shared::process::task::TaskPrograms;
use crate::storage::programs::{Consume, QemuPrograms, Watched, failed};
use crate::storage::sandbox::Sandbox;
use crate::storage::simulated_image as image;
use crate::storage::work::qemu_img::MIB;

#[derive(Debug)]
pub(super) struct Programs;

impl QemuPrograms for Programs {
    fn run<'a>(&self, _: &'a Sandbox, arguments: Vec<OsString>) -> Operation<'a, ()> {
        Box::pin(async move {
            let printed = qemu_img(&arguments, &mut |_| {}).await;
            printed.map(drop).map_err(|error| failed(error.to_string()))
        })
    }

    fn watch<'a>(&self, Watched { arguments, consume, .. }: Watched<'a>) -> Operation<'a, Vec<u8>> {
        Box::pin(async move {
            let printed = qemu_img(&arguments, consume).await.map_err(|error| failed(error.to_string()))?;
            Ok(printed.map_or_default(|json| json.to_string().into_bytes()))
        })
    }

    fn start_daemon<'a>(
        &self,
        _: &'a Sandbox,
        _: &'a TaskPrograms,
    ) -> Operation<'a, (Option<Process>, UnixStream)> {
        Box::pin(async { Ok((None, daemon::start(None)?)) })
    }
}

/// Returns the options of a block device that stands for data on another machine.
pub(super) fn remote(size_mib: u64) -> Value {
    json!({ "driver": "null-co", "size": size_mib.saturating_mul(MIB) })
}

/// Returns the options of the block device that an argument names.
fn device(name: &str) -> io::Result<Value> {
    Ok(match name.strip_prefix("json:") {
        Some(options) => serde_json::from_str(options)?,
        None => json!({ "file": { "filename": name } }),
    })
}

fn file(name: &str) -> io::Result<PathBuf> {
    device(name)?["file"]["filename"].as_str().map(Into::into).ok_or_else(|| unknown(name))
}

fn mib(size: &str) -> io::Result<u64> {
    size.strip_suffix('M').and_then(|number| number.parse().ok()).ok_or_else(|| unknown(size))
}

fn unknown(arguments: &str) -> io::Error {
    io::Error::other(format!("the simulation does not understand {arguments:?}"))
}

fn info(name: &str) -> io::Result<Value> {
    if let Some(size) = device(name)?.get("size") {
        return Ok(json!({ "virtual-size": size }));
    }
    let file = file(name)?;
    let size = image::size_mib(&file)? * MIB;
    let bitmaps = Vec::from_iter(image::bitmaps(&file)?.into_iter().map(|name| json!({ "name": name })));
    Ok(json!({ "virtual-size": size, "format-specific": { "data": { "bitmaps": bitmaps } } }))
}

/// Performs a command, and returns the JSON that it prints.
async fn qemu_img(arguments: &[OsString], consume: Consume<'_>) -> io::Result<Option<Value>> {
    let words = Vec::from_iter(arguments.iter().map(|it| it.to_str().unwrap_or_default()));
    let backing = words.iter().skip_while(|word| **word != "-b").nth(1).map(Path::new);
    match (&words[..], backing) {
        (["info", .., name], _) => return info(name).map(Some),
        (["measure" | "check", .., name], _) => {
            info(name)?;
            let bytes = file(name)?.metadata()?.len();
            return Ok(Some(json!({ "required": bytes, "image-end-offset": bytes })));
        }
        // No cluster of a simulated disk is defined.
        (["map", .., name], _) => drop(info(name)?),
        (["create", .., name, size], _) => image::create(&file(name)?, mib(size)?, backing)?,
        (["resize", .., name, size], _) => {
            if mib(size)? < image::size_mib(&file(name)?)? {
                return Err(io::Error::other("an image cannot shrink"));
            }
            image::resize(&file(name)?, mib(size)?)?;
        }
        (["rebase", .., name], Some(backing)) => image::rebase(&file(name)?, backing)?,
        (["convert", .., from, to], _) => {
            if info(to)?["virtual-size"].as_u64() < info(from)?["virtual-size"].as_u64() {
                return Err(io::Error::other("the target is smaller than the source"));
            }
            let line = |done: u64, total: u64| format!("({}.00/100%)\r", 100 * done / total).into_bytes();
            time::copy(false, |done, total| consume(&mut line(done, total))).await;
        }
        _ => return Err(unknown(&words.join(" "))),
    }
    Ok(None)
}
