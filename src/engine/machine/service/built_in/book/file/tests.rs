use super::*;
use crate::service::built_in::book::describe::describe_command;
use quorate_base::prng::Prng;

/// The commands of a file in their plain form, or the first error.
fn read(text: &str) -> Result<Vec<String>, String> {
    let (mut file, mut commands) = (OrderFile::new(true), Vec::new());
    for (number, line) in (1..).zip(text.lines()) {
        let mut command = Vec::new();
        let row = file.command(number, line.as_bytes(), &mut command);
        if row.map_err(|error| error.to_string())? == Row::Request {
            commands.push(describe_command(&command).text);
        }
    }
    file.finish().map_err(|error| error.to_string())?;
    Ok(commands)
}

#[test]
fn every_form_of_a_lobster_file_gives_the_same_message() {
    for text in [
        "36000.25,1,42,300,1234500,-1 ",
        " 36000.25, 1, 42, 300, 1234500, -1 # first",
        "36000.25;1;42;300;1234500;-1;;\n;;;;;\n",
        "36000,25;1;42;300,0;1234500;-1",
        "36000.25\t1\t42\t300\t1234500\t-1",
        r#""36000.25","1","42","300","1234500","-1""#,
        "36000.25,1,42,300,1234500,-1,null",
        "3.600025E+04,1.0,42.0,300.0,1234500.0,\u{2212}1.0",
        "Time,Type,OrderID,Size,Price,Direction\n36000.25,1,42,300,1234500,-1",
        "Zeit,Typ,Nummer,Menge,Preis,Richtung\n36000.25,1,42,300,1234500,-1",
        ",Price,Size,Side,Order #,Event Type,Time (sec)\n0,1234500,300,-1,42,1,36000.25",
        "sep=;\nOrders of 2026-03-02\nExported by;desk 4\n\n36000.25;1;42;300;1234500;-1",
        "```csv\n36000.25,1,42,300,1234500,-1\n```",
    ] {
        assert_eq!(read(text).expect(text), ["36000.25,1,42,300,1234500,-1"], "{text}");
    }
}

#[test]
fn every_form_of_an_order_gives_the_same_command() {
    for text in [
        "NEW Buy 5 @12.5 ID 3",
        "new buy 5@12.500000 id 3 # opening order",
        "new\tbuy\t5\t@\t12.5\tid\t3",
        "new\u{A0}buy 5 @ 12.5 id 3",
        "\"new buy 5 @ 12.5 id 3\",,\n\"# a comment, quoted\"",
        "new;buy;5;@;12.5;id;3;",
        "Monday's orders\nnew buy 5 @ 12.5 id 3",
    ] {
        assert_eq!(read(text).expect(text), ["new buy 5 @ 12.50 id 3"], "{text}");
    }
    for text in ["SEED 12, 5, 10, 7", "seed;12;5;10;7;", "seed 12\t5\t10\t7", ",seed,12,5,10,7"] {
        assert_eq!(read(text).expect(text), ["seed 12,5,10,7"], "{text}");
    }
}

#[test]
fn damaged_lines_are_refused_with_place_and_cause() {
    for (text, place, found) in [
        ("#N/A,1,3,18,100,1", "column 1: expected seconds", "\"#N/A\", a spreadsheet error value"),
        ("########;1;3;18;100;1", "field 1: expected seconds", "a spreadsheet error value"),
        ("1\t1\t3\t#REF!\t100\t1", "field 4: expected a size", "a spreadsheet error value"),
        ("#VALUE!", "column 1: expected new", "a spreadsheet error value"),
        ("NaN,1,3,18,100,1", "column 1: expected seconds", "\"NaN\""),
        (",1,3,18,100,1", "column 1: expected seconds", "an empty field"),
        ("1,1,3,18,100", "column 13: expected a comma", "the end of the line"),
        ("1,1,3,18,100,1,1", "column 15: expected the end", "\"1\""),
        ("1,1,1.61E+07,18,100,1", "column 5: expected an order id", "write the number in full"),
        ("1;1;3;1.000;100;1", "field 4: expected a size", "remove thousands separators"),
        ("1,1,3,\"1,500\",1", "field 4: expected a size", "\"1,500\"; remove thousands separators"),
        ("34.200;1;3;18;100;1", "field 1: expected seconds without", "\"34.200\""),
        ("new buy 5 @ 12,5 id 3", "column 13: expected a price", "use a point for decimals"),
        ("\"new buy x @ 1 id 3\"", "word 3: expected a size", "\"x\""),
        ("nwe buy 5 @ 1 id 3", "column 1: expected new", "\"nwe\""),
        ("delte id 3", "column 1: expected new", "\"delte\""),
    ] {
        // A valid line follows, so that the damaged one could pass for a title.
        let error = read(&format!("{text}\ndelete id 1")).expect_err(text);
        let named = error.starts_with(&format!("line 1, {place}")) && error.ends_with(found);
        assert!(named, "{text}: {error}");
    }
}

#[test]
fn text_is_a_title_only_above_data() {
    let error = |text: &str| read(text).expect_err(text);
    assert!(error("hello\nworld").starts_with("line 1, column 1: expected new"));
    assert!(error("delete id 1\nTotal").starts_with("line 2, "));
    let long_preamble = "title\n".repeat(TITLE_ROWS_MAX + 1) + "delete id 1";
    assert!(error(&long_preamble).starts_with("line 21, "));
    assert!(error("price,size,time\n").ends_with("the header row has no `type` column"));
    assert!(OrderFile::new(false).command(1, b"hello", &mut Vec::new()).is_err());
}

#[test]
fn errors_quote_only_an_escaped_excerpt() {
    let error = read(&format!("delete id \x1b[2J{}", "9".repeat(5000))).expect_err("invalid");
    assert!(error.len() < 200 && !error.contains('\x1b'), "{error}");
}

#[test]
fn queries_take_the_same_forms() {
    let query = |line: &str| {
        let mut bytes = Vec::new();
        OrderFile::new(false).query(1, line.as_bytes(), &mut bytes).map(|row| (row, bytes))
    };
    for line in [" DEPTH 5 # top", "\"depth 5\",", "depth;5"] {
        assert_eq!(query(line), query("depth 5"), "{line}");
    }
    assert_eq!(query("# best"), Ok((Row::Skipped, Vec::new())));
    assert!(query("worst").is_err());
}

/// A random table in a random dialect is read exactly. With one cell damaged it is refused at
/// that line.
#[test]
fn random_dialects_are_read_exactly_and_damage_is_refused() {
    let damage = ["#N/A", "#DIV/0!", "#####", "", "n/a", "1.2E+09", "12 345", "1.2.3"];
    for seed in 0..1500 {
        let mut random = Prng::new(seed);
        let mut pick = |bound: usize| random.below(bound as u64) as usize;
        let separator = [",", ";", "\t", ", ", " ; "][pick(5)];
        let quote = ["", "\""][pick(2)];
        let end = ["", " ", separator, " # note, one; two"][pick(4)];
        let write = |cells: Vec<&str>| {
            let cells: Vec<_> = cells.iter().map(|cell| format!("{quote}{cell}{quote}")).collect();
            cells.join(separator) + end
        };
        let mut order: Vec<usize> = (0..6).collect();
        let mut lines = vec![["", "Order flow", "# export"][pick(3)].to_owned()];
        if pick(2) == 0 {
            (1..6).for_each(|at| order.swap(at, pick(at + 1)));
            lines.push(write(order.iter().map(|column| COLUMNS[*column][0]).collect()));
        }
        let mut rows = Vec::new();
        for _ in 0..=pick(4) {
            let (time, direction) = (34_200 + pick(20_000), ["1", "-1"][pick(2)]);
            let [event, id, size, price] = [4, 1 << 30, 5000, 1 << 24].map(|top| 1 + pick(top));
            rows.push(format!("{time}.{}1,{event},{id},{size},{price},{direction}", pick(999)));
        }
        let arranged = |row: &str, damaged: Option<(usize, &str)>| {
            let mut cells: Vec<_> = row.split(',').collect();
            damaged.inspect(|(column, value)| cells[*column] = value);
            write(order.iter().map(|column| cells[*column]).collect())
        };
        let first = lines.len();
        lines.extend(rows.iter().map(|row| arranged(row, None)));
        assert_eq!(read(&lines.join("\n")).as_ref(), Ok(&rows), "seed {seed}: {lines:?}");

        let row = pick(rows.len());
        lines[first + row] = arranged(&rows[row], Some((pick(6), damage[pick(damage.len())])));
        let error = read(&lines.join("\n")).expect_err(&format!("seed {seed}: {lines:?}"));
        assert!(error.starts_with(&format!("line {},", first + row + 1)), "seed {seed}: {error}");
    }
}
