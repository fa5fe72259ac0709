//! Encoders of responses, for testing the decoders. The server writes its replies without these records.

use std::borrow::Cow;

use zabra_proto::{
    AclList, Children, Created, Data, GetAclResponse, Listing, MultiHeader, MultiResult, OpCode, Page, Put,
    ReadResult, put_error_result, put_stat, write_multi_end,
};

pub(crate) trait Encode {
    /// Appends the record.
    fn encode(&self, out: &mut Vec<u8>);
}

impl Encode for Created<'_> {
    fn encode(&self, out: &mut Vec<u8>) {
        out.put_text(&self.path);
        put_stat(out, &self.stat);
    }
}

impl Encode for Data<'_> {
    fn encode(&self, out: &mut Vec<u8>) {
        out.put_buffer(self.data);
        put_stat(out, &self.stat);
    }
}

impl Encode for Children<'_> {
    fn encode(&self, out: &mut Vec<u8>) {
        put_names(out, &self.names);
        put_stat(out, &self.stat);
    }
}

impl Encode for GetAclResponse {
    fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&AclList::encode_entries(&self.acl));
        put_stat(out, &self.stat);
    }
}

impl Encode for Listing<'_> {
    fn encode(&self, out: &mut Vec<u8>) {
        self.children.encode(out);
        out.put_count(self.stats.len());
        self.stats.iter().for_each(|stat| put_stat(out, stat));
        out.put_count(self.data.len());
        self.data.iter().for_each(|data| out.put_buffer(*data));
    }
}

impl Encode for Page<'_> {
    fn encode(&self, out: &mut Vec<u8>) {
        self.children.encode(out);
        let (czxid, offset) = self.next.unwrap_or((-1, -1));
        out.put_i64(czxid);
        out.put_i32(offset);
    }
}

/// Appends a multi response.
pub(crate) fn put_multi_results(out: &mut Vec<u8>, results: &[MultiResult<'_>]) {
    for result in results {
        match result {
            MultiResult::Create(path) => {
                MultiHeader::result(OpCode::Create).encode(out);
                out.put_text(path);
            }
            MultiResult::Create2(created) => {
                MultiHeader::result(OpCode::Create2).encode(out);
                created.encode(out);
            }
            MultiResult::Delete => MultiHeader::result(OpCode::Delete).encode(out),
            MultiResult::SetData(stat) => {
                MultiHeader::result(OpCode::SetData).encode(out);
                put_stat(out, stat);
            }
            MultiResult::Check => MultiHeader::result(OpCode::Check).encode(out),
            MultiResult::Error(code) => put_error_result(out, *code),
        }
    }
    write_multi_end(out);
}

/// Appends a multiRead response.
pub(crate) fn put_multi_read_results(out: &mut Vec<u8>, results: &[ReadResult<'_>]) {
    for result in results {
        match result {
            ReadResult::GetData(data) => {
                MultiHeader::result(OpCode::GetData).encode(out);
                data.encode(out);
            }
            ReadResult::GetChildren(names) => {
                MultiHeader::result(OpCode::GetChildren).encode(out);
                put_names(out, names);
            }
            ReadResult::Error(code) => put_error_result(out, *code),
        }
    }
    write_multi_end(out);
}

fn put_names(out: &mut Vec<u8>, names: &[Cow<'_, str>]) {
    out.put_count(names.len());
    for name in names {
        out.put_text(name);
    }
}
