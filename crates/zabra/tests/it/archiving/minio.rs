//! An S3 server on loopback.

use std::fs;
use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use tempfile::TempDir;
use zabra_testkit::free_port;

use super::TIMEOUT;

/// A MinIO process with one empty bucket. The process is killed on drop.
pub(super) struct Minio {
    process: Child,
    addr: SocketAddr,
    _dir: TempDir,
}

impl Minio {
    pub(super) const BUCKET: &str = "bucket";
    pub(super) const ACCESS_KEY: &str = "zabra";
    pub(super) const SECRET_KEY: &str = "minio-test-secret";

    pub(super) fn start() -> Self {
        let (dir, addr) =
            (TempDir::new().unwrap(), SocketAddr::from((Ipv4Addr::LOCALHOST, free_port().unwrap())));
        // MinIO serves each directory in its data directory as a bucket.
        fs::create_dir_all(dir.path().join("data").join(Self::BUCKET)).unwrap();
        let process = Command::new("minio")
            .args(["server", "--quiet", "--address", &addr.to_string(), "data"])
            .envs([("MINIO_ROOT_USER", Self::ACCESS_KEY), ("MINIO_ROOT_PASSWORD", Self::SECRET_KEY)])
            .envs([("MINIO_UPDATE", "off"), ("MINIO_BROWSER", "off"), ("MINIO_CI_CD", "on")])
            .env("HOME", dir.path())
            .current_dir(&dir)
            .stdout(Stdio::null())
            .spawn()
            .expect("minio should be on PATH; run .ci/install long");
        let (minio, deadline) = (Self { process, addr, _dir: dir }, Instant::now() + TIMEOUT);
        while !minio.is_ready().unwrap_or(false) {
            assert!(Instant::now() < deadline, "MinIO does not start");
            std::thread::sleep(Duration::from_millis(50));
        }
        minio
    }

    pub(super) fn addr(&self) -> SocketAddr {
        self.addr
    }

    fn is_ready(&self) -> std::io::Result<bool> {
        let (mut stream, mut status) = (TcpStream::connect(self.addr)?, [0; 12]);
        stream.write_all(b"GET /minio/health/cluster HTTP/1.1\r\nHost: localhost\r\n\r\n")?;
        stream.read_exact(&mut status)?;
        Ok(status.ends_with(b" 200"))
    }
}

impl Drop for Minio {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
