//! Converting between JSON and a typed service's messages.

use std::ffi::{c_char, c_void};
use std::fmt::Write;
use std::mem::MaybeUninit;

use quorate_base::text::escape;
use quorate_machine::typed::{self, schema::Shape};
use quorate_sdk::client::shared::Operation;

use crate::boundary::{self, call, create, free, required, Bytes};
use crate::config::Config;
use crate::message_batch::MessageBatch;
use crate::pending::Pending;
use crate::status::{Failure, Result, Status};

/// The layout of a typed service's messages, for streams, logs and the polled client. Fetch it again
/// after an upgrade of the service.
pub struct Schema(typed::Schema);

impl Schema {
    fn shape(&self, part: &[u8]) -> Result<&Shape> {
        let quoted = || escape::quoted(part);
        if let Some(stream) = part.strip_prefix(b"stream:") {
            return self.0.stream(&String::from_utf8_lossy(stream)).ok_or_else(|| {
                let message = format!("the service does not declare the messages of {}", quoted());
                Failure::new(Status::QUORATE_UNTYPED, message)
            });
        }
        match part {
            b"command" => Ok(&self.0.command),
            b"reply" => Ok(&self.0.reply),
            b"error" => Ok(&self.0.error),
            b"query" => Ok(&self.0.query),
            b"answer" => Ok(&self.0.answer),
            _ => Err(Failure::invalid(format_args!(
                "`part` is {}; expected command, reply, error, query, answer or stream:NAME",
                quoted()
            ))),
        }
    }
}

/// The pointers must be NULL, or valid as the header says.
unsafe fn convert(
    (schema, part, input): (Option<&Schema>, *const c_char, Bytes),
    (buffer, capacity, length): (*mut c_void, usize, Option<&mut MaybeUninit<usize>>),
    conversion: fn(&Schema, &Shape, &[u8]) -> Result<Vec<u8>>,
) -> Status {
    call(|| {
        let (length, schema) = (required(length, "length")?.write(0), required(schema, "schema")?);
        // SAFETY: the caller guarantees it.
        let shape = schema.shape(unsafe { boundary::string(part, "part") }?)?;
        // SAFETY: the caller guarantees it.
        let input = unsafe { boundary::bytes(input.data.cast(), input.length) }?;
        let converted = conversion(schema, shape, input)?;
        // SAFETY: the caller guarantees it, and `input` is no longer used.
        unsafe { store(&converted, buffer, capacity, length) }
    })
}

/// `buffer` must be NULL, or point to `capacity` bytes that nothing else uses.
unsafe fn store(result: &[u8], buffer: *mut c_void, capacity: usize, length: &mut usize) -> Result {
    *length = result.len();
    if *length > capacity {
        let message = format!("the result has {length} bytes, but `capacity` is {capacity}");
        return Err(Failure::new(Status::QUORATE_TOO_LONG, message));
    }
    // SAFETY: the caller guarantees it.
    boundary::copy(result, unsafe { boundary::output(buffer.cast(), capacity, "buffer") }?);
    Ok(())
}

/// Asks any node for its schema, which needs neither a session nor a quorum. Without a client key,
/// it logs in at the output ports with the credential. Never blocks: wait for `pending`, and pass
/// the reply to quorate_schema_new.
#[no_mangle]
pub extern "C" fn quorate_schema_request(
    config: Option<&Config>,
    pending: Option<&mut MaybeUninit<*mut Pending>>,
) -> Status {
    create(pending, "pending", || {
        let config = required(config, "config")?.0.clone();
        let client =
            quorate_sdk::client::shared::Client::unconnected(config).map_err(Failure::system)?;
        let mut pending = Pending::start(&client, Operation::Schema);
        pending.client = Some(client);
        Ok(pending)
    })
}

/// Parses the reply to quorate_schema_request or QUORATE_SCHEMA. A service without a schema rejects
/// the latter, or gives QUORATE_UNTYPED here.
#[no_mangle]
pub unsafe extern "C" fn quorate_schema_new(
    reply: Bytes,
    schema: Option<&mut MaybeUninit<*mut Schema>>,
) -> Status {
    create(schema, "schema", || {
        // SAFETY: the header requires `length` readable bytes or NULL.
        let reply = unsafe { boundary::bytes(reply.data.cast(), reply.length) }?;
        let parsed = typed::Schema::from_answer(reply).map_err(Failure::invalid)?;
        let absent = || Failure::new(Status::QUORATE_UNTYPED, "the service has no schema");
        parsed.map(Schema).ok_or_else(absent)
    })
}

/// Converts JSON to a message. `part` is "command", "reply", "error", "query", "answer" or
/// "stream:NAME". A wrong value gives QUORATE_INVALID, with the path of its field in the error text.
/// If the result exceeds `capacity`, the status is QUORATE_TOO_LONG, and `length` is still set.
#[no_mangle]
pub unsafe extern "C" fn quorate_schema_encode(
    schema: Option<&Schema>,
    part: *const c_char,
    json: Bytes,
    buffer: *mut c_void,
    capacity: usize,
    length: Option<&mut MaybeUninit<usize>>,
) -> Status {
    let encode = |schema: &Schema, shape: &Shape, json: &[u8]| {
        let json = str::from_utf8(json).map_err(|_| Failure::invalid("`json` is not UTF-8"))?;
        schema.0.encode(shape, json).map_err(Failure::invalid)
    };
    // SAFETY: the header requires valid pointers or NULL.
    unsafe { convert((schema, part, json), (buffer, capacity, length), encode) }
}

/// The inverse of quorate_schema_encode. The JSON does not end in NUL.
#[no_mangle]
pub unsafe extern "C" fn quorate_schema_decode(
    schema: Option<&Schema>,
    part: *const c_char,
    message: Bytes,
    buffer: *mut c_void,
    capacity: usize,
    length: Option<&mut MaybeUninit<usize>>,
) -> Status {
    let decode = |schema: &Schema, shape: &Shape, bytes: &[u8]| match schema.0.decode(shape, bytes)
    {
        Ok(value) => Ok(value.to_string().into_bytes()),
        Err(error) => Err(Failure::new(Status::QUORATE_UNDECODABLE, error)),
    };
    // SAFETY: the header requires valid pointers or NULL.
    unsafe { convert((schema, part, message), (buffer, capacity, length), decode) }
}

/// Converts each message of a batch to one line of JSON. The line is empty if the schema does not
/// declare the message's stream, or does not match its bytes. QUORATE_TOO_LONG is as for _encode.
#[no_mangle]
pub unsafe extern "C" fn quorate_schema_decode_batch(
    schema: Option<&Schema>,
    batch: Option<&MessageBatch>,
    buffer: *mut c_void,
    capacity: usize,
    length: Option<&mut MaybeUninit<usize>>,
) -> Status {
    // SAFETY: the header requires valid pointers or NULL.
    unsafe { decode_batch(schema, batch, (buffer, capacity, length), typed::Schema::decode) }
}

/// As quorate_schema_decode_batch, but writes integers of 64 bits as strings, as the HTTP gateway does.
#[no_mangle]
pub unsafe extern "C" fn quorate_schema_decode_batch_quoted(
    schema: Option<&Schema>,
    batch: Option<&MessageBatch>,
    buffer: *mut c_void,
    capacity: usize,
    length: Option<&mut MaybeUninit<usize>>,
) -> Status {
    // SAFETY: the header requires valid pointers or NULL.
    unsafe { decode_batch(schema, batch, (buffer, capacity, length), typed::Schema::decode_quoted) }
}

unsafe fn decode_batch<V: std::fmt::Display, E>(
    schema: Option<&Schema>,
    batch: Option<&MessageBatch>,
    (buffer, capacity, length): (*mut c_void, usize, Option<&mut MaybeUninit<usize>>),
    decode: fn(&typed::Schema, &Shape, &[u8]) -> std::result::Result<V, E>,
) -> Status {
    call(|| {
        let (length, schema) = (required(length, "length")?.write(0), required(schema, "schema")?);
        let (batch, mut lines) = (required(batch, "batch")?, String::new());
        // SAFETY: the header requires valid pointers or NULL.
        for part in unsafe { batch.parts() }? {
            let (stream, bytes) = part.ok_or_else(|| Failure::invalid("`batch` was changed"))?;
            let shape = schema.0.stream(stream);
            if let Some(value) = shape.and_then(|shape| decode(&schema.0, shape, bytes).ok()) {
                write!(lines, "{value}").map_err(Failure::invalid)?;
            }
            lines.push('\n');
        }
        // SAFETY: the header requires it, and the batch is no longer used.
        unsafe { store(lines.as_bytes(), buffer, capacity, length) }
    })
}

/// Frees the schema.
#[no_mangle]
pub extern "C" fn quorate_schema_free(schema: Option<Box<Schema>>) {
    free(schema);
}
