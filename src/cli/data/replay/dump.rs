//! `quorate replay --dump`: prints collections of the rebuilt state, and where its streams continue.

use std::fs::File;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use serde_json::{Map, Value, json};

use quorate_admin::terminal::{complain, with_stdout};
use quorate_base::error::EXIT_DONE;
use quorate_base::text::{counted, escape};
use quorate_machine::service::Service;
use quorate_machine::session::State;
use quorate_machine::typed::Schema;
use quorate_machine::typed::schema::Row;
use quorate_subscription::position::StreamPosition;

use crate::codec::Codec;
use crate::failure::{Failure, Outcome};

/// A request for a dump, checked before the replay.
pub(crate) struct Dump<'a> {
    schema: Schema,
    collections: &'a [String],
    position_file: Option<(PathBuf, File)>,
}

impl<'a> Dump<'a> {
    /// Empties the position file, so that a failed dump never has the position of an earlier one.
    pub(crate) fn open_position_file(path: &Path) -> Result<(PathBuf, File), Failure> {
        let file = File::create(path).map_err(|error| Failure::file(path, error))?;
        Ok((path.to_owned(), file))
    }

    pub(crate) fn prepare(
        codec: Codec,
        collections: &'a [String],
        position_file: Option<(PathBuf, File)>,
    ) -> Result<Self, Failure> {
        let schema = codec.schema().ok_or_else(|| {
            Failure::usage(format_args!(
                "--dump needs the program of a typed service, but this one runs {}",
                escape::quoted(codec.name())
            ))
        })?;
        let known: Vec<_> = schema.collections().into_iter().map(|(name, _)| name).collect();
        if let Some(wrong) = collections.iter().find(|name| !known.contains(name)) {
            let problem = match wrong.as_str() {
                "" => "--dump needs the name of a collection".to_owned(),
                name => format!("the schema has no collection {}", escape::quoted(name)),
            };
            let known = if known.is_empty() { "none".to_owned() } else { known.join(", ") };
            return Err(Failure::usage(format_args!("{problem}; the collections are: {known}")));
        }
        Ok(Self { schema, collections, position_file })
    }

    /// Prints the rows. The position follows only if all of them were written.
    pub(crate) fn print<S: Service>(self, state: &State<S>) -> Outcome {
        let mut printed = None;
        let code = with_stdout(|out| {
            let rows = self.print_rows(out, state.service())?;
            out.flush()?;
            printed = Some(rows);
            Ok(EXIT_DONE)
        });
        let Some(rows) = printed.transpose()? else { return Ok(code) };
        let position = position(state);
        if let Some((path, mut file)) = self.position_file {
            let line = format!("{position}\n");
            file.write_all(line.as_bytes()).map_err(|error| Failure::file(&path, error))?;
        }
        let (rows, entry) = (counted(rows, "row"), state.sequence());
        match position["after"].as_str() {
            Some(after) => complain(&format_args!(
                "{rows} at entry {entry}; continue with `subscribe --all --after '{after}'`"
            )),
            None => complain(&format_args!("{rows} at entry {entry}")),
        }
        Ok(code)
    }

    /// Returns the number of rows. The outer error is that of `out`.
    fn print_rows(
        &self,
        out: &mut dyn Write,
        service: &dyn Service,
    ) -> io::Result<Result<u64, Failure>> {
        let (mut rows, mut is_writable) = (0, true);
        for collection in self.collections {
            let name = Value::from(collection.as_str()).to_string();
            let visited = self.schema.visit_rows(service, collection, &mut |Row { key, value }| {
                let line = match key {
                    Some(key) => format!(r#"{{"collection":{name},"key":{key},"value":{value}}}"#),
                    None => format!(r#"{{"collection":{name},"value":{value}}}"#),
                };
                rows += 1;
                writeln!(out, "{}", escape::json(&line)).inspect_err(|_| is_writable = false)
            });
            match visited {
                Ok(()) => {}
                Err(error) if is_writable => {
                    return Ok(Err(Failure::during(&format!("dumping {name}"), error)));
                }
                Err(error) => return Err(error),
            }
        }
        Ok(Ok(rows))
    }
}

/// The state's entry, and the positions after it: that of all streams, and that of each one.
fn position<S: Service>(state: &State<S>) -> Value {
    let output = state.output();
    let (generation, fingerprint) =
        (output.generation(), output.lineage().fingerprint(state.stamp()));
    let streams = output.streams().map(|(stream, number)| {
        let after = StreamPosition { stream, number, generation, fingerprint };
        (stream.as_str().to_owned(), Value::from(after.to_string()))
    });
    let streams: Map<_, _> = streams.collect();
    let numbers = output.streams().map(|(_, number)| number);
    let after = StreamPosition::after_entry(numbers, generation, output.lineage(), state.stamp());
    let after = after.as_ref().map(StreamPosition::to_string);
    json!({ "sequence": state.sequence().0, "after": after, "streams": streams })
}
