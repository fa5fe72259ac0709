//! Secrets, through which the daemon passes a storage key to the hypervisor without showing it in a command
//! line.

use crate::xdr::{Decoder, Encoder};
use crate::{Connection, Error, procedure_ids};

impl Connection {
    /// Defines or redefines the secret that `xml` describes, and sets its value.
    ///
    /// # Errors
    /// Fails if the daemon rejects a call or the connection breaks.
    pub async fn set_secret(&self, xml: &str, value: &[u8]) -> Result<(), Error> {
        let answer =
            self.call(procedure_ids::SECRET_DEFINE_XML, Encoder::default().string(xml).uint(0)).await?;
        let mut answer = Decoder::new(&answer);
        let (uuid, usage_type, usage) = (answer.array::<16>()?, answer.int()?, answer.string()?);
        let secret = Encoder::default().fixed(&uuid).int(usage_type).string(&usage);
        self.call(procedure_ids::SECRET_SET_VALUE, secret.opaque(value).uint(0)).await.map(drop)
    }
}
