//! A limit on the length of streams.

use std::cell::Cell;
use std::io::{self, ErrorKind, Read};
use std::rc::Rc;

/// A limit on the number of bytes read from a stream. It records whether the limit was exceeded, because a
/// decompressor that wraps the stream may replace the resulting I/O error with a different error.
#[derive(Clone, Debug)]
pub(super) struct Cap {
    len_max: u64,
    is_exceeded: Rc<Cell<bool>>,
}

impl Cap {
    pub(super) fn new(len_max: u64) -> Self {
        Self { len_max, is_exceeded: Rc::default() }
    }

    /// Returns a stream that fails once `input` has yielded more than the limit.
    pub(super) fn apply<R: Read>(&self, input: R) -> Capped<R> {
        Capped { input, len: 0, cap: self.clone() }
    }

    pub(super) fn is_exceeded(&self) -> bool {
        self.is_exceeded.get()
    }
}

/// A reader that fails once its input exceeds a length limit. Created by [`Cap::apply`].
#[derive(Debug)]
pub(super) struct Capped<R> {
    input: R,
    len: u64,
    cap: Cap,
}

impl<R: Read> Read for Capped<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.input.read(buffer)?;
        self.len += read as u64;
        if self.len > self.cap.len_max {
            self.cap.is_exceeded.set(true);
            return Err(ErrorKind::FileTooLarge.into());
        }
        Ok(read)
    }
}
