//! Copies a disk out of a larger file, such as an OVA.

use std::io::SeekFrom;
use std::path::Path;

use corral_model::FileExtent;
use tokio::fs::File;
use tokio::io::{AsyncReadExt as _, AsyncSeekExt as _};

use super::limits::Limits;
use super::problem::ImportError;
use super::unpack::write_sparse;

/// Returns whether `extent` is all of `file`. Fails if the file is not the one that the client has examined, as far as
/// its size tells.
pub(super) async fn is_whole(file: &Path, extent: FileExtent) -> Result<bool, ImportError> {
    // The metadata of a block device has no size.
    let actual = File::open(file).await?.seek(SeekFrom::End(0)).await?;
    if actual != extent.file_bytes {
        return Err(ImportError::OtherFile { expected: extent.file_bytes, actual });
    }
    Ok(extent.offset == 0 && extent.bytes == actual)
}

/// Copies `extent` of `file` into `to`, which must exist and be empty. `progress` receives the number of copied bytes.
pub(super) async fn copy(
    file: &Path,
    extent: FileExtent,
    to: &Path,
    limits: Limits,
    progress: impl Fn(u64),
) -> Result<(), ImportError> {
    let mut from = File::open(file).await?;
    from.seek(SeekFrom::Start(extent.offset)).await?;
    let copied = write_sparse(from.take(extent.bytes), to, limits, progress).await?;
    if copied == extent.bytes { Ok(()) } else { Err(ImportError::Truncated) }
}
