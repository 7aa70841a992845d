//! Converts the snapshot of one collection to JSON, an entry at a time.

use std::io::{self, Write};

use serde_json::Value;

use super::{Schema, Shape};
use crate::service::Service;
use crate::typed::encoded::{invalid, split_header};

/// One entry of a map, one item of a queue, or the value of a cell.
#[derive(Clone, PartialEq, Debug)]
pub struct Row {
    /// Only a map has keys.
    pub key: Option<Value>,
    /// In the JSON form of [`Schema::decode`].
    pub value: Value,
}

impl Schema {
    /// The name and the layout of each collection. A field of an inner struct is `outer.inner`.
    #[doc(hidden)]
    #[must_use]
    pub fn collections(&self) -> Vec<(String, &Shape)> {
        let (mut found, mut pending) = (Vec::new(), vec![(String::new(), &self.state)]);
        while let Some((name, shape)) = pending.pop() {
            if let Shape::State(fields) = shape {
                let start = if name.is_empty() { name } else { name + "." };
                pending.extend(fields.iter().rev().map(|it| (start.clone() + &it.name, &it.shape)));
            } else if matches!(shape, Shape::Map(..) | Shape::Queue(_) | Shape::Cell(..)) {
                found.push((name, shape));
            }
        }
        found
    }

    /// Passes the rows of a collection to `visit`: a map's in key order, a queue's oldest first.
    /// This must be the schema of the build that `service` is of.
    ///
    /// # Errors
    /// Those of `visit`, and `InvalidData` if the schema does not describe a row.
    #[doc(hidden)]
    pub fn visit_rows(
        &self,
        service: &dyn Service,
        collection: &str,
        visit: &mut dyn FnMut(Row) -> io::Result<()>,
    ) -> io::Result<()> {
        let found = self.collections().into_iter().find(|(name, _)| name == collection);
        let (_, shape) = found.ok_or_else(|| invalid("the schema has no such collection"))?;
        let mut rows = Rows::new(self, shape, visit);
        service.snapshot_collection(collection, &mut rows)?;
        rows.finish()
    }
}

/// Decodes what a collection writes, and holds only the bytes of the rows that are incomplete.
struct Rows<'a> {
    schema: &'a Schema,
    shape: &'a Shape,
    visit: &'a mut dyn FnMut(Row) -> io::Result<()>,
    pending: Vec<u8>,
    /// A row that was cut short is decoded again only at twice the length, so a long one takes
    /// linear time.
    retry_bytes: usize,
    /// The layout and the number of rows, once they are read.
    head: Option<(u32, u64)>,
    visited: u64,
}

impl<'a> Rows<'a> {
    fn new(
        schema: &'a Schema,
        shape: &'a Shape,
        visit: &'a mut dyn FnMut(Row) -> io::Result<()>,
    ) -> Self {
        Self { schema, shape, visit, pending: Vec::new(), retry_bytes: 0, head: None, visited: 0 }
    }

    fn read_head(&self, bytes: &mut &[u8]) -> Option<(u32, u64)> {
        let (layout, rest) = split_header(bytes)?;
        let (count, rest) = match self.shape {
            Shape::Map(..) => postcard::take_from_bytes(rest).ok()?,
            Shape::Queue(_) => {
                let ((_front, count), rest) = postcard::take_from_bytes::<(u64, u64)>(rest).ok()?;
                (count, rest)
            }
            _ => (1, rest),
        };
        *bytes = rest;
        Some((layout, count))
    }

    fn read_row(&self, layout: u32, bytes: &mut &[u8]) -> Result<Row, String> {
        let mut rest = *bytes;
        let mut take = |shape| self.schema.decode_stored(shape, layout, &mut rest);
        let row = match self.shape {
            Shape::Map(key, value) => Row { key: Some(take(key)?), value: take(value)? },
            Shape::Queue(item) | Shape::Cell(item, _) => Row { key: None, value: take(item)? },
            other => Row { key: None, value: take(other)? },
        };
        *bytes = rest;
        Ok(row)
    }

    /// Visits the complete rows. Returns why the next one is not, if any is left.
    fn advance(&mut self) -> io::Result<Option<String>> {
        let mut rest = &self.pending[..];
        self.head = self.head.or_else(|| self.read_head(&mut rest));
        let Some((layout, count)) = self.head else { return Ok(Some("it is missing".to_owned())) };
        let mut obstacle = None;
        while self.visited < count && obstacle.is_none() {
            match self.read_row(layout, &mut rest) {
                Ok(row) => (self.visit)(row).map(|()| self.visited += 1)?,
                Err(why) => obstacle = Some(why),
            }
        }
        self.retry_bytes = 2 * rest.len();
        let used = self.pending.len() - rest.len();
        self.pending.drain(..used);
        Ok(obstacle)
    }

    fn finish(mut self) -> io::Result<()> {
        match self.advance()? {
            Some(why) => Err(invalid(format!("cannot decode row {}: {why}", self.visited + 1))),
            None if self.pending.is_empty() => Ok(()),
            None => Err(invalid("the rows are longer than the schema describes")),
        }
    }
}

impl Write for Rows<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.pending.extend_from_slice(bytes);
        if self.pending.len() >= self.retry_bytes {
            self.advance()?;
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::typed::prelude::*;
    use crate::typed::{Replicated, schema};

    #[derive(Serialize, Deserialize, Clone)]
    struct Hold {
        amount: u128,
        note: Since<2, String>,
        reason: Since<3, u8>,
    }

    #[derive(Serialize, Deserialize, Clone)]
    struct Fee(u8);

    impl Default for Fee {
        fn default() -> Self {
            Self(7)
        }
    }

    state! { struct Inner { waiting: Queue<String>, fee: Cell<Fee> } }
    state! { struct Bank { holds: Map<(u64, bool), Hold>, inner: Inner, marks: Queue<()> } }

    impl Machine for Bank {
        const NAME: &'static str = "bank";
        const VERSIONS: RangeInclusive<u32> = 1..=3;
        type Command = ();
        type Reply = ();
        type Error = ();
        type Query = ();
        type Answer = ();
        type Event = ();

        fn apply(&mut self, _: &mut Cx<'_, Self>, (): ()) -> Result<(), ()> {
            Ok(())
        }
        fn query(&self, (): ()) {}
    }

    fn rows(bank: &Bank, collection: &str) -> Value {
        let mut rows = Vec::new();
        let mut visit = |row: Row| {
            rows.push(row.key.map_or(row.value.clone(), |key| json!([key, row.value])));
            Ok(())
        };
        schema::<Bank>().visit_rows(bank, collection, &mut visit).unwrap();
        rows.into()
    }

    fn hold(amount: u128, note: Option<&str>) -> Hold {
        let note = serde_json::from_value(json!(note)).unwrap();
        Hold { amount, note, reason: Since::default() }
    }

    #[test]
    fn every_kind_of_collection_gives_its_rows_in_order() {
        let names: Vec<_> = schema::<Bank>().collections().into_iter().map(|it| it.0).collect();
        assert_eq!(names, ["holds", "inner.waiting", "inner.fee", "marks"]);
        let mut bank = Bank::default();
        assert_eq!(rows(&bank, "holds"), json!([]));
        // A snapshot of the whole state leaves this value out.
        assert_eq!(rows(&bank, "inner.fee"), json!([7]));

        bank.inner.waiting.extend(["a", "b", "c"].map(String::from));
        bank.inner.waiting.pop_front();
        assert_eq!(rows(&bank, "inner.waiting"), json!(["b", "c"]));
        bank.marks.extend([(), ()]);
        assert_eq!(rows(&bank, "marks"), json!([null, null]));

        bank.holds.insert((u64::MAX, true), hold(u128::MAX, None));
        let large = json!({ "amount": u128::MAX.to_string(), "note": null, "reason": null });
        assert_eq!(rows(&bank, "holds"), json!([[[u64::MAX, true], large]]));
        bank.holds.insert((1, false), hold(5, Some("late")));
        let noted = json!({ "amount": 5, "note": "late", "reason": null });
        assert_eq!(rows(&bank, "holds"), json!([[[1, false], noted], [[u64::MAX, true], large]]));
    }

    /// Writes a queue in pieces. Returns the bytes that waited at each attempt to decode, in all and at most.
    fn work(items: usize, item_bytes: usize, piece_bytes: usize) -> (usize, usize) {
        let (mut queue, mut bytes, mut count) = (Queue::default(), Vec::new(), 0);
        queue.extend(vec!["x".repeat(item_bytes); items]);
        Replicated::snapshot(&queue, &mut bytes).unwrap();
        let (schema, shape) = (Schema::default(), Shape::Queue(Shape::String.into()));
        let mut visit = |_| {
            count += 1;
            Ok(())
        };
        let (mut rows, mut all, mut most) = (Rows::new(&schema, &shape, &mut visit), 0, 0);
        for piece in bytes.chunks(piece_bytes) {
            let waiting = rows.pending.len() + piece.len();
            all += if waiting >= rows.retry_bytes { waiting } else { 0 };
            most = most.max(waiting);
            rows.write_all(piece).unwrap();
        }
        rows.finish().unwrap();
        assert_eq!(count, items);
        (all, most)
    }

    #[test]
    fn ten_times_the_rows_take_ten_times_the_work_and_no_more_memory() {
        for piece_bytes in [1, 7, 1000] {
            let (few, many) = (work(1000, 20, piece_bytes), work(10_000, 20, piece_bytes));
            assert!(many.0 <= 11 * few.0 && many.1 <= piece_bytes + 50, "{few:?} {many:?}");
        }
        assert!(work(1, 100_000, 10).0 < 400_000);
    }

    #[test]
    fn row_that_the_schema_does_not_describe_is_an_error() {
        let (mut queue, schema) = (Queue::default(), Schema::default());
        queue.extend([1_u8, 2]);
        for (item, expected) in [
            (Shape::Unknown, "cannot decode row 1: the schema does not have the layout"),
            (Shape::Bool, "cannot decode row 2: "),
            (Shape::Unit, "the rows are longer"),
        ] {
            let (shape, mut visit) = (Shape::Queue(item.into()), |_| Ok(()));
            let mut rows = Rows::new(&schema, &shape, &mut visit);
            Replicated::snapshot(&queue, &mut rows).unwrap();
            let error = rows.finish().unwrap_err().to_string();
            assert!(error.starts_with(expected), "{error}");
        }
    }
}
