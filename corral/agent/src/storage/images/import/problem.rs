//! Reasons for refusing an image.

use crate::error::Error;

/// The reason why a file is rejected as a disk image. The messages contain no host file paths, because any
/// account may read them.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ImportError {
    #[error("the file is not a usable disk image: it is {0}; use a qcow2, raw, VMDK or VHDX disk image")]
    NoDisk(&'static str),
    #[error(
        "the file is an ISO image that boots only from a CD drive; add it with `corral iso add`, and install from it with `corral run --iso`"
    )]
    IsoInsteadOfDisk,
    #[error("the file is not an ISO 9660 or UDF image: it is {0}")]
    NoIso(&'static str),
    #[error("the file is a disk image, not an ISO 9660 or UDF image; add it with `corral image add`")]
    DiskInsteadOfIso,
    #[error("the image is a {0} disk; convert it first: qemu-img convert -O qcow2 FILE disk.qcow2")]
    OtherFormat(&'static str),
    #[error("the image is a VHD disk; convert it first: qemu-img convert -f vpc -O qcow2 FILE disk.qcow2")]
    Vhd,
    #[error(
        "the file is a file system without a boot sector, so no VM can boot from it; use the image of a whole disk, or upload the file as a data volume"
    )]
    Unbootable,
    #[error(
        "the image is truncated: its internal tables point past the end of the file; download or upload it again"
    )]
    Truncated,
    #[error("the image is damaged: {0}; check it with qemu-img check")]
    Damaged(&'static str),
    #[error(
        "the image refers to another file; make it self-contained first: qemu-img convert -O qcow2 FILE disk.qcow2"
    )]
    NotSelfContained,
    #[error(
        "the image is only a part of a VMDK disk and refers to another file; import the disk's descriptor with `corral import`, or export the VM as an OVA"
    )]
    VmdkPart,
    #[error(
        "the image is a differencing VHDX disk and refers to another file; delete the VM's checkpoints in Hyper-V, or run Merge-VHD"
    )]
    DifferencingVhdx,
    #[error(
        "the VHDX disk was not closed cleanly; shut its VM down, or repair a copy with: qemu-img check -r all -f vhdx FILE"
    )]
    UncleanVhdx,
    #[error(
        "the disk's sectors do not have 512 bytes, so a guest would misread its partitions; copy its files to a disk with 512-byte sectors"
    )]
    LargeSectors,
    #[error("another process is writing to the image; shut down the VM that uses it")]
    InUse,
    #[error(
        "the file has {actual} bytes on the host that serves the API, but {expected} bytes were expected; copy the file to that host, and import it there"
    )]
    OtherFile { expected: u64, actual: u64 },
    #[error("the image is encrypted; decrypt it first with qemu-img convert")]
    Encrypted,
    #[error("the image is larger than {} MiB, the limit for an account that is not an administrator", .0 >> 20)]
    TooLarge(u64),
    #[error("the image does not fit into the {} MiB of free disk space that the host has available for images", .0 >> 20)]
    NoSpace(u64),
    #[error(
        "the archive does not hold exactly one file; create an archive that contains only the disk image, or use `corral import` for an OVA"
    )]
    NotOneFile,
    #[error("the image is inside more than two layers of compression or archiving; unpack it first")]
    Nested,
    #[error(
        "the image could not be unpacked with {0}: it is damaged, truncated or encrypted, or needs too much memory"
    )]
    Unpack(&'static str),
    #[error(
        "qemu-img could not convert the image; check it with qemu-img check. The host's log has the details"
    )]
    Convert,
    #[error(
        "the host needs the program {0} to import this image; ask an administrator to install the program"
    )]
    MissingProgram(&'static str),
    #[error("the checksum of the image is {actual}, but {expected} was registered as the expected checksum")]
    Checksum { expected: String, actual: String },
    #[error("cannot verify the checksum {0}: this host does not support its algorithm")]
    ChecksumAlgorithm(String),
    #[error("reading or storing the image failed: {0}")]
    Io(#[from] std::io::Error),
}

impl From<ImportError> for Error {
    fn from(problem: ImportError) -> Self {
        Self::Image(problem.to_string())
    }
}
