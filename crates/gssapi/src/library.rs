//! Safe wrappers around the GSSAPI C library.
//!
//! Each library object has one owner here, which releases it on drop. Arguments passed to the library stay
//! alive until the call returns. Names and layouts follow RFC 2744 and MIT's `gssapi_ext.h` on Linux.
#![expect(unsafe_code, reason = "this module calls a C library")]

use std::ffi::{CString, c_char, c_int, c_void};
use std::fmt;
use std::marker::PhantomData;
use std::ptr;
use std::sync::OnceLock;

use crate::GssError;

/// The library's file name on Linux.
const FILE: &str = "libgssapi_krb5.so.2";

/// The flags for a security context: the service must also authenticate to the client (`GSS_C_MUTUAL_FLAG`),
/// and messages can be signed (`GSS_C_INTEG_FLAG`).
const CONTEXT_FLAGS: u32 = 2 | 32;
/// The status bit that means that the peer must send another token (`GSS_S_CONTINUE_NEEDED`).
const CONTINUE_NEEDED: u32 = 1;
/// The status bits that indicate an error (`GSS_ERROR`).
const ERROR_BITS: u32 = 0xffff_0000;

/// The object identifier of the Kerberos 5 mechanism, 1.2.840.113554.1.2.2.
static KERBEROS: Oid = Oid::new(b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x02");
/// The object identifier of the name type for Kerberos principals in text form, 1.2.840.113554.1.2.2.1
/// (`GSS_KRB5_NT_PRINCIPAL_NAME`).
static PRINCIPAL: Oid = Oid::new(b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x02\x01");

/// The object identifier of the name type for `service@host` names, 1.2.840.113554.1.2.1.4
/// (`GSS_C_NT_HOSTBASED_SERVICE`).
static SERVICE_OF_HOST: Oid = Oid::new(b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x01\x04");

/// The C struct `gss_OID_desc`: an object identifier.
#[repr(C)]
struct Oid {
    len: u32,
    bytes: *const u8,
}

// SAFETY: the pointer refers to immutable static bytes.
unsafe impl Sync for Oid {}

impl Oid {
    const fn new(bytes: &'static [u8]) -> Self {
        Self { len: bytes.len() as u32, bytes: bytes.as_ptr() }
    }
}

/// The C struct `gss_OID_set_desc`: a set of object identifiers.
#[repr(C)]
struct OidSet {
    len: usize,
    oids: *const Oid,
}

/// The C struct `gss_buffer_desc`: a length and a pointer to bytes.
#[repr(C)]
struct Buffer<'a> {
    len: usize,
    bytes: *const u8,
    _lifetime: PhantomData<&'a [u8]>,
}

impl<'a> Buffer<'a> {
    const fn of(bytes: &'a [u8]) -> Self {
        Self { len: bytes.len(), bytes: bytes.as_ptr(), _lifetime: PhantomData }
    }

    const fn empty() -> Self {
        Self { len: 0, bytes: ptr::null(), _lifetime: PhantomData }
    }
}

/// The C struct `gss_key_value_element_desc`: one entry of a credential store.
#[repr(C)]
struct KeyValue {
    key: *const c_char,
    value: *const c_char,
}

/// The C struct `gss_key_value_set_desc`: the entries of a credential store.
#[repr(C)]
struct KeyValues {
    len: u32,
    elements: *const KeyValue,
}

/// An opaque pointer to a library object.
type Handle = *mut c_void;

macro_rules! functions {
    ($($name:ident($($argument:ty),* $(,)?);)*) => {
        /// The GSSAPI functions used here. Each returns the major status and writes the minor (mechanism)
        /// status to its first argument.
        struct Functions {
            $($name: unsafe extern "C" fn(*mut u32, $($argument),*) -> u32,)*
        }

        impl Functions {
            /// # Safety
            /// `library` must be MIT's GSSAPI library.
            unsafe fn find(library: &libloading::Library) -> Result<Self, libloading::Error> {
                Ok(Self {
                    $(
                        // SAFETY: MIT's library exports these functions with these signatures.
                        $name: *unsafe { library.get(concat!(stringify!($name), "\0").as_bytes()) }?,
                    )*
                })
            }
        }
    };
}

functions! {
    gss_import_name(*const Buffer<'_>, *const Oid, *mut Handle);
    gss_canonicalize_name(Handle, *const Oid, *mut Handle);
    gss_display_name(Handle, *mut Buffer<'_>, *mut *const Oid);
    gss_release_name(*mut Handle);
    gss_acquire_cred_from(
        Handle, u32, *const OidSet, c_int, *const KeyValues, *mut Handle, *mut *const OidSet, *mut u32,
    );
    gss_release_cred(*mut Handle);
    gss_init_sec_context(
        Handle, *mut Handle, Handle, *const Oid, u32, u32, Handle, *const Buffer<'_>, *mut *const Oid, *mut Buffer<'_>,
        *mut u32, *mut u32,
    );
    gss_accept_sec_context(
        *mut Handle, Handle, *const Buffer<'_>, Handle, *mut Handle, *mut *const Oid, *mut Buffer<'_>, *mut u32,
        *mut u32, *mut Handle,
    );
    gss_delete_sec_context(*mut Handle, *mut Buffer<'_>);
    gss_wrap(Handle, c_int, u32, *const Buffer<'_>, *mut c_int, *mut Buffer<'_>);
    gss_unwrap(Handle, *const Buffer<'_>, *mut Buffer<'_>, *mut c_int, *mut u32);
    gss_release_buffer(*mut Buffer<'_>);
    gss_display_status(u32, c_int, *const Oid, *mut u32, *mut Buffer<'_>);
}

/// The dynamically loaded GSSAPI library and pointers to its functions.
struct Library {
    functions: Functions,
    /// Keeps the library loaded so that the function pointers stay valid.
    _file: libloading::Library,
}

impl Library {
    fn get() -> Result<&'static Self, GssError> {
        static LOADED: OnceLock<Result<Library, GssError>> = OnceLock::new();
        LOADED.get_or_init(Self::load).as_ref().map_err(Clone::clone)
    }

    fn load() -> Result<Self, GssError> {
        let failed = |error: libloading::Error| GssError::NoLibrary { file: FILE, why: error.to_string() };
        // SAFETY: the library's initializers only set up its own locks.
        let file = unsafe { libloading::Library::new(FILE) }.map_err(failed)?;
        // SAFETY: only MIT's library has this file name.
        let functions = unsafe { Functions::find(&file) }.map_err(failed)?;
        Ok(Self { functions, _file: file })
    }

    /// Converts a GSSAPI status to an error, or returns whether the exchange needs another step.
    fn check_status(
        &self,
        doing: impl FnOnce() -> String,
        status: u32,
        minor: u32,
    ) -> Result<bool, GssError> {
        if status & ERROR_BITS == 0 {
            return Ok(status & CONTINUE_NEEDED != 0);
        }
        // 1 is `GSS_C_GSS_CODE` and 2 is `GSS_C_MECH_CODE`. Prefer the mechanism's message, which is more
        // specific, if there is one.
        let (general, special) = (self.describe(status, 1), self.describe(minor, 2));
        let why = if minor == 0 || special.is_empty() { general } else { special };
        Err(GssError::Failed { doing: doing(), why })
    }

    fn describe(&self, status: u32, kind: c_int) -> String {
        let mut texts = Vec::new();
        let mut next = 0;
        loop {
            let (mut minor, mut text) = (0, Buffer::empty());
            // SAFETY: all pointers refer to local variables or statics.
            let done = unsafe {
                (self.functions.gss_display_status)(&mut minor, status, kind, &KERBEROS, &mut next, &mut text)
            };
            if done & ERROR_BITS != 0 {
                break;
            }
            texts.push(String::from_utf8_lossy(&self.copy_and_release(text)).into_owned());
            if next == 0 {
                break;
            }
        }
        texts.join("; ")
    }

    /// Copies a buffer that the library allocated, and releases it.
    fn copy_and_release(&self, mut buffer: Buffer<'_>) -> Vec<u8> {
        if buffer.bytes.is_null() {
            return Vec::new();
        }
        // SAFETY: the library has initialized `buffer.len` bytes at this address.
        let bytes = unsafe { std::slice::from_raw_parts(buffer.bytes, buffer.len) }.to_vec();
        // SAFETY: the library allocated the buffer, and it is not used afterwards.
        unsafe { (self.functions.gss_release_buffer)(&mut 0, &mut buffer) };
        bytes
    }
}

macro_rules! owner {
    ($(#[$doc:meta])* $name:ident, $release:expr) => {
        $(#[$doc])*
        pub(crate) struct $name {
            library: &'static Library,
            handle: Handle,
        }

        impl Drop for $name {
            fn drop(&mut self) {
                if !self.handle.is_null() {
                    // SAFETY: the library created the handle, and this value is its only owner.
                    unsafe { $release(&self.library.functions, &mut self.handle) };
                }
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.debug_struct(stringify!($name)).finish_non_exhaustive()
            }
        }

        // SAFETY: library objects are not tied to a thread.
        unsafe impl Send for $name {}
    };
}

owner! {
    /// The name of a principal.
    Name, |functions: &Functions, handle| (functions.gss_release_name)(&mut 0, handle)
}

owner! {
    /// A GSSAPI credential, backed by a keytab or by tickets.
    Credential, |functions: &Functions, handle| (functions.gss_release_cred)(&mut 0, handle)
}

owner! {
    /// A GSSAPI security context between two principals.
    Context, |functions: &Functions, handle| (functions.gss_delete_sec_context)(&mut 0, handle, ptr::null_mut())
}

// SAFETY: a shared reference to a context never passes its handle to the library.
unsafe impl Sync for Context {}
// SAFETY: names are immutable.
unsafe impl Sync for Name {}
// SAFETY: the library locks a credential internally when it modifies it.
unsafe impl Sync for Credential {}

impl Name {
    /// Parses `name/host@REALM`. If the realm is omitted, `krb5.conf` supplies it.
    pub(crate) fn new(principal: &str) -> Result<Self, GssError> {
        Self::read(principal, &PRINCIPAL)
    }

    /// Creates a host-based service name. `krb5.conf` determines the host's canonical name and realm.
    pub(crate) fn of_service(service: &str, host: &str) -> Result<Self, GssError> {
        Self::read(&format!("{service}@{host}"), &SERVICE_OF_HOST)
    }

    fn read(text: &str, kind: &'static Oid) -> Result<Self, GssError> {
        let library = Library::get()?;
        let mut name = Self { library, handle: ptr::null_mut() };
        let mut minor = 0;
        let bytes = Buffer::of(text.as_bytes());
        // SAFETY: `bytes` outlives the call, and `name` takes ownership of the new handle.
        let status =
            unsafe { (library.functions.gss_import_name)(&mut minor, &bytes, kind, &mut name.handle) };
        library.check_status(|| format!("cannot parse the Kerberos principal {text}"), status, minor)?;
        Ok(name)
    }

    /// Returns the canonical name, which includes the realm that a freshly parsed name may lack.
    pub(crate) fn canonicalize(&self) -> Result<Self, GssError> {
        let mut name = Self { library: self.library, handle: ptr::null_mut() };
        let mut minor = 0;
        // SAFETY: `self` owns the input handle, and `name` takes ownership of the output handle.
        let status = unsafe {
            (self.library.functions.gss_canonicalize_name)(
                &mut minor,
                self.handle,
                &KERBEROS,
                &mut name.handle,
            )
        };
        self.library.check_status(
            || "cannot determine the realm of a Kerberos principal".to_owned(),
            status,
            minor,
        )?;
        Ok(name)
    }

    /// Returns the principal name as text.
    pub(crate) fn text(&self) -> Result<String, GssError> {
        let (mut minor, mut text) = (0, Buffer::empty());
        // SAFETY: the handle is a valid name, and the output buffer is released below.
        let status = unsafe {
            (self.library.functions.gss_display_name)(&mut minor, self.handle, &mut text, ptr::null_mut())
        };
        self.library.check_status(
            || "cannot convert a Kerberos principal name to text".to_owned(),
            status,
            minor,
        )?;
        Ok(String::from_utf8_lossy(&self.library.copy_and_release(text)).into_owned())
    }
}

/// The intended use of a credential (`gss_cred_usage_t`).
#[derive(Clone, Copy, Debug)]
pub(crate) enum CredentialUsage {
    /// The credential is used by a client to authenticate to a service.
    Initiate = 1,
    /// The credential is used by a server to authenticate its clients.
    Accept = 2,
}

impl Credential {
    /// Acquires a GSSAPI credential for the principal `name`, or for the default principal. `places`
    /// specifies where keys and tickets are stored, as key-value pairs such as `("keytab", path)`. For a
    /// client credential, requests a ticket from the KDC if none is cached.
    pub(crate) fn acquire(
        name: Option<&Name>,
        purpose: CredentialUsage,
        places: &[(&str, &str)],
        doing: impl FnOnce() -> String,
    ) -> Result<Self, GssError> {
        let library = Library::get()?;
        let text = |text: &str| CString::new(text).map_err(|_| GssError::Text(text.to_owned()));
        let texts = places.iter().map(|(key, value)| Ok((text(key)?, text(value)?)));
        let texts = texts.collect::<Result<Vec<_>, GssError>>()?;
        let element =
            |(key, value): &(CString, CString)| KeyValue { key: key.as_ptr(), value: value.as_ptr() };
        let elements: Vec<_> = texts.iter().map(element).collect();
        let places = KeyValues { len: elements.len() as u32, elements: elements.as_ptr() };
        let mechanisms = OidSet { len: 1, oids: &KERBEROS };
        let mut credential = Self { library, handle: ptr::null_mut() };
        let mut minor = 0;
        // SAFETY: all arguments outlive the call, unused outputs are null, and `credential` takes ownership
        // of the new handle. 0 selects the default lifetime.
        let status = unsafe {
            (library.functions.gss_acquire_cred_from)(
                &mut minor,
                name.map_or(ptr::null_mut(), |name| name.handle),
                0,
                &mechanisms,
                purpose as c_int,
                &places,
                &mut credential.handle,
                ptr::null_mut(),
                ptr::null_mut(),
            )
        };
        library.check_status(doing, status, minor)?;
        Ok(credential)
    }
}

/// The result of processing one token from the peer.
pub(crate) struct ContextStep {
    /// The token to send to the peer, unless it is empty.
    pub(crate) token: Vec<u8>,
    /// Whether the security context is fully established.
    pub(crate) is_complete: bool,
}

impl Context {
    /// Creates a context that has not exchanged any tokens yet.
    pub(crate) fn new() -> Result<Self, GssError> {
        Ok(Self { library: Library::get()?, handle: ptr::null_mut() })
    }

    /// Performs the client's next step in authenticating to `service`. The first step may request a ticket
    /// from the KDC.
    pub(crate) fn initiate(
        &mut self,
        credential: &Credential,
        service: &Name,
        token: &[u8],
        doing: impl FnOnce() -> String,
    ) -> Result<ContextStep, GssError> {
        let (mut minor, mut answer) = (0, Buffer::empty());
        let token = Buffer::of(token);
        // SAFETY: all arguments outlive the call, unused outputs are null, `self` owns the context handle,
        // and `step` releases the output buffer.
        let status = unsafe {
            (self.library.functions.gss_init_sec_context)(
                &mut minor,
                credential.handle,
                &mut self.handle,
                service.handle,
                &KERBEROS,
                CONTEXT_FLAGS,
                0,
                ptr::null_mut(),
                &token,
                ptr::null_mut(),
                &mut answer,
                ptr::null_mut(),
                ptr::null_mut(),
            )
        };
        self.step(doing, status, minor, answer)
    }

    /// Performs the server's next step in authenticating a client. Also returns the client's principal once
    /// the context is established.
    pub(crate) fn accept(
        &mut self,
        credential: &Credential,
        token: &[u8],
    ) -> Result<(ContextStep, Option<String>), GssError> {
        let (mut minor, mut answer) = (0, Buffer::empty());
        let mut client = Name { library: self.library, handle: ptr::null_mut() };
        let token = Buffer::of(token);
        // SAFETY: all arguments outlive the call, unused outputs are null, `self` owns the context handle,
        // `client` takes ownership of the name handle, and `step` releases the output buffer.
        let status = unsafe {
            (self.library.functions.gss_accept_sec_context)(
                &mut minor,
                &mut self.handle,
                credential.handle,
                &token,
                ptr::null_mut(),
                &mut client.handle,
                ptr::null_mut(),
                &mut answer,
                ptr::null_mut(),
                ptr::null_mut(),
                ptr::null_mut(),
            )
        };
        let step =
            self.step(|| "the client's Kerberos ticket was rejected".to_owned(), status, minor, answer)?;
        let client = if step.is_complete { Some(client.text()?) } else { None };
        Ok((step, client))
    }

    fn step(
        &self,
        doing: impl FnOnce() -> String,
        status: u32,
        minor: u32,
        answer: Buffer<'_>,
    ) -> Result<ContextStep, GssError> {
        // A failed call may still return an error token for the peer, so release the buffer first.
        let token = self.library.copy_and_release(answer);
        let is_complete = !self.library.check_status(doing, status, minor)?;
        Ok(ContextStep { token, is_complete })
    }

    /// Signs a message.
    pub(crate) fn wrap(&mut self, message: &[u8]) -> Result<Vec<u8>, GssError> {
        let (mut minor, mut wrapped) = (0, Buffer::empty());
        let message = Buffer::of(message);
        // SAFETY: this is only called on an established context, all arguments outlive the call, and the
        // output buffer is released below. The zeros select no encryption and the default quality of
        // protection.
        let status = unsafe {
            (self.library.functions.gss_wrap)(
                &mut minor,
                self.handle,
                0,
                0,
                &message,
                ptr::null_mut(),
                &mut wrapped,
            )
        };
        let wrapped = self.library.copy_and_release(wrapped);
        self.library.check_status(|| "cannot sign a GSSAPI message".to_owned(), status, minor)?;
        Ok(wrapped)
    }

    /// Verifies a signed message and returns its content.
    pub(crate) fn unwrap(&mut self, wrapped: &[u8]) -> Result<Vec<u8>, GssError> {
        let (mut minor, mut message) = (0, Buffer::empty());
        let wrapped = Buffer::of(wrapped);
        // SAFETY: this is only called on an established context, all arguments outlive the call, unused
        // outputs are null, and the output buffer is released below.
        let status = unsafe {
            (self.library.functions.gss_unwrap)(
                &mut minor,
                self.handle,
                &wrapped,
                &mut message,
                ptr::null_mut(),
                ptr::null_mut(),
            )
        };
        let message = self.library.copy_and_release(message);
        self.library.check_status(
            || "cannot verify the signature of a GSSAPI message".to_owned(),
            status,
            minor,
        )?;
        Ok(message)
    }
}
