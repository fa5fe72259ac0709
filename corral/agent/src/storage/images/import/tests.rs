//! Import tests with files created by the real tools.

use std::process::Command;

use tempfile::TempDir;

use super::*;

/// Creates a stream as VMware and VirtualBox write it, with the offset of the grain directory only in a footer.
const STREAM_WITH_FOOTER: &str = r"qemu-img convert -O vmdk -o subformat=streamOptimized disk.raw x
    { head -c 12 /dev/zero; printf '\3'; head -c 499 /dev/zero; head -c 512 x; head -c 512 /dev/zero; } >x.end
    cat x.end >>x; printf '\377\377\377\377\377\377\377\377' | dd of=x bs=1 seek=56 conv=notrunc";

/// A directory with `disk.raw`: 4 MiB with a boot sector, one partition and 2 MiB of data.
struct Folder(TempDir);

impl Folder {
    fn new() -> Self {
        let mut disk: Vec<u8> = (0..2_u32 << 20).map(|n| (n.wrapping_mul(n) >> 11) as u8).collect();
        disk.resize(4 << 20, 0);
        disk[..1024].fill(0);
        disk[446..462].copy_from_slice(&[0x80, 0, 0, 0, 0x83, 0, 0, 0, 0, 8, 0, 0, 0, 24, 0, 0]);
        disk[510..512].copy_from_slice(b"\x55\xaa");
        let folder = Self(tempfile::tempdir().unwrap());
        std::fs::write(folder.0.path().join("disk.raw"), disk).unwrap();
        std::fs::create_dir(folder.0.path().join("images")).unwrap();
        folder.sh("qemu-img convert -O qcow2 disk.raw disk.qcow2");
        folder
    }

    fn sh(&self, script: &str) {
        let output = Command::new("sh").args(["-ec", script]).current_dir(self.0.path()).output().unwrap();
        assert!(output.status.success(), "{script}: {output:?}");
    }

    /// Runs the shell `script`, which must create a file named `x`, and imports that file as a disk image.
    async fn import(&self, script: &str) -> Result<u64, String> {
        self.sh(&format!("rm -f x x.* images/*; {script}"));
        let import = Import { image: self.0.path().join("images/image.qcow2"), is_admin: false };
        let imported = import.run(&self.0.path().join("x")).await.map_err(|problem| problem.to_string());
        let left = std::fs::read_dir(self.0.path().join("images")).unwrap().count();
        assert_eq!(left, usize::from(imported.is_ok()), "{script} left temporary files");
        imported
    }
}

#[tokio::test]
#[ignore = "needs qemu-img and the packers"]
async fn every_supported_image_and_archive_format_imports_the_same_disk() {
    let folder = Folder::new();
    for script in [
        "cp disk.raw x",
        "cp disk.qcow2 x",
        "qemu-img convert -c -O qcow2 disk.raw x",
        "qemu-img convert -c -O qcow2 -o compression_type=zstd disk.raw x",
        "qemu-img convert -O qcow2 -o compat=0.10 disk.raw x",
        "qemu-img convert -O qcow2 -o cluster_size=512 disk.raw x",
        "qemu-img convert -O qcow2 -o cluster_size=2M disk.raw x",
        "qemu-img convert -O qcow2 -o extended_l2=on disk.raw x",
        "qemu-img convert -O qcow2 -o preallocation=metadata disk.raw x",
        "cp disk.qcow2 x; qemu-img snapshot -c first x",
        "qemu-img convert -O vpc -o subformat=fixed,force_size disk.raw x",
        "qemu-img convert -O vpc -o subformat=fixed,force_size disk.raw x.vhd; gzip <x.vhd >x",
        "qemu-img convert -O vmdk disk.raw x",
        "qemu-img convert -O vmdk -o zeroed_grain disk.raw x",
        "qemu-img convert -O vmdk -o subformat=streamOptimized disk.raw x",
        "qemu-img convert -O vmdk -o subformat=streamOptimized disk.raw x.vmdk; gzip <x.vmdk >x",
        STREAM_WITH_FOOTER,
        "qemu-img convert -O vhdx disk.raw x",
        "qemu-img convert -O vhdx -o subformat=fixed,block_size=1M disk.raw x",
        "gzip <disk.raw >x",
        "(gzip <disk.raw; echo signature) >x",
        "(head -c 1M disk.raw | gzip; tail -c 3M disk.raw | gzip) >x",
        "bzip2 <disk.qcow2 >x",
        "xz -0 <disk.raw >x",
        "zstd <disk.qcow2 >x",
        "zip -q x.zip disk.qcow2; mv x.zip x",
        "mkdir -p d; cp disk.raw d; zip -qr x.zip d; mv x.zip x",
        "mkdir -p d; cp --sparse=always disk.raw d; tar -Sczf x d",
    ] {
        assert_eq!(folder.import(script).await, Ok(4 << 20), "{script}");
        folder.sh("qemu-img compare -f raw -F qcow2 disk.raw images/image.qcow2");
    }
    assert_eq!(folder.import("truncate -s 1M x").await, Ok(1 << 20));
    assert_eq!(folder.import("qemu-img create -q -f qcow2 x 1T").await, Ok(1 << 40));
    // The last cluster lies only partly inside the disk.
    let odd = "head -c 1049088 disk.raw >x.raw; qemu-img convert -O qcow2 x.raw x";
    assert_eq!(folder.import(odd).await, Ok(1_049_088));
}

#[tokio::test]
#[ignore = "needs qemu-img, sfdisk, mke2fs and the packers"]
async fn damaged_and_mislabelled_files_are_refused_with_the_reason() {
    let folder = Folder::new();
    for (script, reason) in [
        ("head -c 1M disk.qcow2 >x", "truncated"),
        ("head -c -1 disk.qcow2 >x", "truncated"),
        ("qemu-img convert -c -O qcow2 disk.raw x; truncate -s -2000 x", "truncated"),
        ("qemu-img convert -O qcow2 -o extended_l2=on disk.raw x; truncate -s 1M x", "truncated"),
        ("head -c 2M disk.raw >x", "truncated"),
        (
            "truncate -s 8M x; printf 'label: gpt\\n,4M\\n' | /usr/sbin/sfdisk -q x; truncate -s 4M x",
            "truncated",
        ),
        ("head -c 1M disk.qcow2 | gzip >x", "truncated"),
        ("xz -0 <disk.raw | head -c -100 >x", "could not be unpacked with xz"),
        ("gzip <disk.raw | head -c -4 >x", "could not be unpacked with gzip"),
        ("zip -q -P secret x.zip disk.raw; mv x.zip x", "could not be unpacked with unzip"),
        ("zip -q x.zip disk.raw disk.qcow2; mv x.zip x", "exactly one file"),
        ("tar -cf x disk.raw disk.qcow2", "exactly one file"),
        ("gzip <disk.raw | gzip | gzip >x", "more than two layers"),
        ("qemu-img create -q -f qcow2 -F raw -b $PWD/disk.raw x", "refers to another file"),
        ("qemu-img create -q -f qcow2 -o data_file=$PWD/x.data x 1M", "refers to another file"),
        ("cp disk.qcow2 x; printf '\\2' | dd of=x bs=1 seek=35 conv=notrunc", "encrypted"),
        ("cp disk.qcow2 x; printf '\\2' | dd of=x bs=1 seek=79 conv=notrunc", "marked it as corrupt"),
        ("cp disk.qcow2 x; printf '\\2' | dd of=x bs=1 seek=72 conv=notrunc", "could not convert"),
        ("qemu-img convert -O vmdk disk.raw x; truncate -s -512 x", "truncated"),
        ("qemu-img convert -O vmdk -o subformat=streamOptimized disk.raw x; truncate -s 200K x", "truncated"),
        ("qemu-img convert -O vmdk -o subformat=monolithicFlat disk.raw x", "refers to another file"),
        ("qemu-img convert -O vmdk -o subformat=twoGbMaxExtentSparse disk.raw x; mv x-s001 x", "only a part"),
        (
            "qemu-img convert -O vmdk disk.raw x.0; qemu-img create -q -f vmdk -F vmdk -b x.0 x",
            "refers to another file",
        ),
        ("qemu-img convert -O vpc disk.raw x", "VHD disk"),
        ("qemu-img convert -O vhdx -o block_size=1M disk.raw x; truncate -s 9M x", "truncated"),
        ("qemu-img convert -O vdi disk.raw x", "VDI"),
        ("qemu-img convert -O qcow disk.raw x", "QCOW version 1"),
        ("/usr/sbin/mke2fs -q -t ext2 x 1M", "file system"),
        ("echo '<!DOCTYPE html><h1>Please log in</h1>' >x", "HTML"),
        ("echo 'abc123  disk.qcow2' >x", "text file"),
        ("cp /bin/sh x", "ELF"),
        (": >x", "empty"),
    ] {
        let message = folder.import(script).await.expect_err(script);
        assert!(message.contains(reason) && !message.contains('/'), "{script}: {message}");
    }
}

#[tokio::test]
#[ignore = "needs qemu-img"]
async fn comma_in_the_name_of_a_fixed_size_vhd_does_not_start_an_option() {
    let folder = Folder::new();
    folder.sh("qemu-img convert -O vpc -o subformat=fixed,force_size disk.raw x,size=512");
    let import = Import { image: folder.0.path().join("images/image.qcow2"), is_admin: false };
    assert_eq!(import.run(&folder.0.path().join("x,size=512")).await.unwrap(), 4 << 20);
    folder.sh("qemu-img compare -f raw -F qcow2 disk.raw images/image.qcow2");
}

#[tokio::test]
#[ignore = "needs qemu-img and mount namespaces"]
async fn sandbox_hides_the_extent_that_a_vmdk_descriptor_names() {
    let folder = Folder::new();
    folder
        .sh(r#"printf 'CID=1\nparentCID=ffffffff\ncreateType="vmfs"\nRW 8192 VMFS "%s"\n' "$PWD/disk.raw" >x
        qemu-img compare -f vmdk -F raw x disk.raw; qemu-img convert -O vmdk disk.raw whole"#);
    let import = Import { image: folder.0.path().join("images/image.qcow2"), is_admin: true };
    import.convert(whole(&folder.0.path().join("whole"), "vmdk").unwrap()).await.unwrap();
    let converted = import.convert(whole(&folder.0.path().join("x"), "vmdk").unwrap()).await;
    assert!(matches!(converted, Err(ImportError::Convert)), "{converted:?}");
}

#[tokio::test]
#[ignore = "needs qemu-img, qemu-io and mount namespaces"]
async fn sandbox_refuses_an_image_that_qemu_has_open() {
    use std::io::Read as _;
    use std::process::Stdio;

    let folder = Folder::new();
    folder.sh("qemu-img convert -O vmdk disk.raw x");
    let (file, mut command) = (folder.0.path().join("x"), Command::new("qemu-io"));
    let mut writer = command.arg(&file).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    // The prompt appears once the image is open.
    writer.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
    let import = Import { image: folder.0.path().join("images/image.qcow2"), is_admin: true };
    let converted = import.convert(whole(&file, "vmdk").unwrap()).await;
    writer.wait().unwrap();
    assert!(matches!(converted, Err(ImportError::InUse)), "{converted:?}");
}

#[tokio::test]
#[ignore = "needs qemu-img"]
async fn raw_disk_is_imported_unchanged_even_if_it_holds_another_image() {
    let folder = Folder::new();
    let import = Import { image: folder.0.path().join("images/image.qcow2"), is_admin: true };
    import.run_for_raw_disk(&folder.0.path().join("disk.qcow2")).await.unwrap();
    folder.sh("qemu-img compare -f raw -F qcow2 disk.qcow2 images/image.qcow2");
}

#[tokio::test]
async fn extent_is_copied_only_from_a_file_of_the_expected_size() {
    let directory = tempfile::tempdir().unwrap();
    let (file, image) = (directory.path().join("archive"), directory.path().join("image.qcow2"));
    std::fs::write(&file, "0123456789").unwrap();
    let import = Import { image, is_admin: true };
    let cut = async |offset, bytes, file_bytes| {
        import.cut_out(&file, FileExtent { offset, bytes, file_bytes, is_raw: false }, |_| {}).await
    };
    assert_eq!(std::fs::read(cut(2, 3, 10).await.unwrap().unwrap().path()).unwrap(), b"234");
    assert!(cut(0, 10, 10).await.unwrap().is_none());
    assert!(matches!(cut(8, 3, 10).await, Err(ImportError::Truncated)));
    assert!(matches!(cut(0, 9, 9).await, Err(ImportError::OtherFile { expected: 9, actual: 10 })));
}

#[tokio::test]
#[ignore = "needs qemu-img, mke2fs and gzip"]
async fn bare_file_system_is_imported_as_a_data_volume() {
    let folder = Folder::new();
    folder.sh("/usr/sbin/mke2fs -q -t ext4 x.raw 4M; gzip <x.raw >x");
    let import = Import { image: folder.0.path().join("images/image.qcow2"), is_admin: false };
    assert_eq!(import.run_for_data_volume(&folder.0.path().join("x")).await.unwrap(), 4 << 20);
    folder.sh("qemu-img compare -f raw -F qcow2 x.raw images/image.qcow2");
}

#[tokio::test]
#[ignore = "needs qemu-img and gzip"]
async fn image_unpacking_and_conversion_enforce_size_and_space_limits() {
    let folder = Folder::new();
    folder.sh("gzip <disk.raw >x; : >out");
    let [packed, out] = ["x", "out"].map(|name| folder.0.path().join(name));
    let unpack = async |length, space| {
        unpack::unpack(content::Packer::Gzip, &packed, &out, Limits { length, space }).await
    };
    assert!(matches!(unpack(3 << 20, u64::MAX).await, Err(ImportError::TooLarge(_))));
    assert!(matches!(unpack(u64::MAX, 1 << 20).await, Err(ImportError::NoSpace(_))));
    unpack(4 << 20, 2 << 20).await.expect("zeros take no space");

    let limits = Limits { length: 1 << 20, space: u64::MAX };
    let run = async |program, arguments: &[&str]| {
        let output = limits.command(program).args(arguments).current_dir(folder.0.path()).output().await;
        limits.check(program, &output.unwrap())
    };
    let converted = run("qemu-img", &["convert", "-O", "qcow2", "disk.raw", "converted"]).await;
    assert!(matches!(converted, Err(ImportError::TooLarge(_))), "{converted:?}");
    assert!(matches!(run("no-such-packer", &[]).await, Err(ImportError::MissingProgram("no-such-packer"))));
}

#[tokio::test]
async fn checksum_verification_accepts_known_md5_and_sha_test_vectors() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("abc");
    std::fs::write(&file, "abc").unwrap();
    for checksum in [
        "{MD5}900150983cd24fb0d6963f7d28e17f72",
        "{SHA-1}a9993e364706816aba3e25717850c26c9cd0d89d",
        "{SHA-256}ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad",
    ] {
        verify_checksum(&file, checksum).await.unwrap();
        let wrong = verify_checksum(&file, &checksum.replace('9', "8")).await.unwrap_err().to_string();
        assert!(wrong.contains(checksum), "{wrong}");
    }
    assert!(verify_checksum(&file, "{CRC32}352441c2").await.is_err());
}
