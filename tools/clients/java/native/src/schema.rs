//! The methods behind Java's `Schema`.

use quorate_base::text::escape;
use quorate_machine::typed::Schema;
use quorate_machine::typed::schema::Shape;
use quorate_sdk::client::file::ClientConfig;
use quorate_sdk::client::shared::Operation;

use crate::failure::{Failure, Kind, Result};
use crate::jvm::{Array, Class, Env};

/// `part` is the ordinal of a `Schema.Part`, or -1 for the messages of `stream`.
fn shape<'a>(schema: &'a Schema, part: i32, stream: &str) -> Result<&'a Shape> {
    let parts = [&schema.command, &schema.reply, &schema.error, &schema.query, &schema.answer];
    usize::try_from(part).map(|part| parts[part]).or_else(|_| {
        let name = || format!("stream {}", escape::quoted(stream));
        schema
            .stream(stream)
            .ok_or_else(|| Failure::argument(&name(), "the service declares no type for it"))
    })
}

/// Blocks for at most the configured timeout.
#[unsafe(no_mangle)]
extern "system" fn Java_io_quorate_Native_schemaFetch(
    env: Env<'_>,
    class: Class,
    config: &ClientConfig,
) -> Array {
    env.call(class, || {
        let client: quorate_sdk::client::shared::Client =
            quorate_sdk::client::shared::Client::unconnected(config.clone())
                .map_err(|error| Failure::new(Kind::Other, error))?;
        let answer = client.request(Operation::Schema).wait();
        Ok(env.array(answer.map_err(|error| Failure::new(Kind::Unavailable, error))?.bytes))
    })
}

#[unsafe(no_mangle)]
extern "system" fn Java_io_quorate_Native_schemaNew(
    env: Env<'_>,
    class: Class,
    answer: Array,
) -> Option<Box<Schema>> {
    env.call(class, || match Schema::from_answer(&env.bytes(answer)) {
        Ok(Some(schema)) => Ok(Some(Box::new(schema))),
        Ok(None) => Err(Failure::new(Kind::Other, "the service has no schema")),
        Err(error) => Err(Failure::new(Kind::Other, error)),
    })
}

#[unsafe(no_mangle)]
extern "system" fn Java_io_quorate_Native_schemaEncode(
    env: Env<'_>,
    class: Class,
    schema: &Schema,
    part: i32,
    json: Array,
) -> Array {
    env.call(class, || {
        match schema.encode(shape(schema, part, "")?, &env.text(json).unwrap_or_default()) {
            Ok(bytes) => Ok(env.array(bytes)),
            Err(error) => Err(Failure::new(Kind::Unencodable, &error).with_payload(error.path())),
        }
    })
}

#[unsafe(no_mangle)]
extern "system" fn Java_io_quorate_Native_schemaDecode(
    env: Env<'_>,
    class: Class,
    schema: &Schema,
    part: i32,
    stream: Array,
    bytes: Array,
) -> Array {
    env.call(class, || {
        let (stream, bytes) = (env.text(stream).unwrap_or_default(), env.bytes(bytes));
        match schema.decode(shape(schema, part, &stream)?, &bytes) {
            Ok(value) => Ok(env.array(value.to_string())),
            Err(error) => Err(Failure::new(Kind::Undecodable, error).with_payload(bytes)),
        }
    })
}

#[unsafe(no_mangle)]
extern "system" fn Java_io_quorate_Native_schemaFree(
    env: Env<'_>,
    class: Class,
    schema: Box<Schema>,
) {
    env.free(class, schema);
}
