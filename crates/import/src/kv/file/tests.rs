use std::io::{Cursor, Read};
use std::time::Duration;

use ringfort_types::request::Item;
use ringfort_types::{Key, Version};

use super::*;

/// All rows and the notes, or the first problem.
fn read_from(
    bytes: impl Read + Send + 'static,
    hints: &Hints,
) -> Result<(Vec<Row>, String), String> {
    let text = |error| match error {
        ReadError::Row(problem) | ReadError::File(problem) => {
            format!("{}: {}", problem.line, problem.cause)
        }
        ReadError::Io(error) => panic!("{error}"),
    };
    let mut rows = Rows::open(Box::new(bytes), hints).map_err(text)?;
    let all = std::iter::from_fn(|| rows.next().transpose()).collect::<Result<_, _>>();
    let notes = rows.notes.into_sorted().into_iter().map(|note| text(ReadError::Row(note)));
    Ok((all.map_err(text)?, Vec::from_iter(notes).join("\n")))
}

fn read(bytes: impl AsRef<[u8]>) -> Result<(Vec<Row>, String), String> {
    read_from(Cursor::new(bytes.as_ref().to_vec()), &Hints::default())
}

/// The rows in brief and the notes, or the first problem, with these flags of an import.
pub(super) fn read_with(flags: &str, file: &str) -> Result<(String, String), String> {
    let hints = hints_of(flags);
    check_hints(&hints)?;
    let (rows, notes) = read_from(Cursor::new(file.as_bytes().to_vec()), &hints)?;
    Ok((brief(&rows), notes))
}

fn hints_of(flags: &str) -> Hints {
    use ImportFormat::{Consul, Csv, Etcd, Json, Jsonl, Map};
    fn named<T: Copy + std::fmt::Debug>(all: &[T], name: &str) -> Option<T> {
        Some(*all.iter().find(|it| format!("{it:?}").eq_ignore_ascii_case(name)).unwrap())
    }
    let (mut hints, mut words) = (Hints::default(), flags.split_whitespace());
    while let Some(flag) = words.next() {
        let mut value = || words.next().unwrap().to_owned();
        match flag {
            "--format" => hints.format = named(&[Jsonl, Csv, Json, Map, Consul, Etcd], &value()),
            "--key-column" => hints.key_column = Some(value()),
            "--value-column" => hints.value_column = Some(value()),
            "--ttl-column" => hints.ttl_column = Some(value()),
            "--ttl-unit" => hints.ttl_unit = named(&[TtlUnit::S, TtlUnit::Ms], &value()),
            "--ignore-column" => hints.ignore_column.push(value()),
            "--json-values" => hints.json_values = true,
            "--skip-missing" => hints.skip_missing = true,
            "--prefix" => hints.prefix = Some(value().into()),
            _ => panic!("unknown flag {flag}"),
        }
    }
    hints
}

/// Each row as `key=value`, with `/ms` for a time to live.
fn brief(rows: &[Row]) -> String {
    let row = |row: &Row| {
        let ttl = row.ttl.map_or_default(|ttl| format!("/{}", ttl.as_millis()));
        let [key, value] = [row.key.as_bytes(), &row.value].map(String::from_utf8_lossy);
        format!("{key}={value}{ttl}")
    };
    Vec::from_iter(rows.iter().map(row)).join(" ")
}

fn item(key: &[u8], value: &[u8], ttl_ms: Option<u64>) -> Item {
    let (key, value) = (Key::new(key.to_vec()).unwrap(), value.to_vec().into());
    Item { key, value, version: Version(7), ttl_ms }
}

fn exported(format: FileFormat, items: &[Item]) -> String {
    let mut file = header(format).as_bytes().to_vec();
    for item in items {
        write_item(&mut file, format, item, 5000).unwrap();
    }
    String::from_utf8(file).unwrap()
}

#[test]
fn every_short_text_is_read_back_unchanged() {
    let parts = ["", "a", "'", "=", "-", "1", "\"", ",", ";", " ", "\t", "\r", "\n", "\0", "＝"];
    let parts = parts.iter().chain(&["\u{feff}", "\u{1a}", "key"]).map(|part| part.as_bytes());
    let parts = Vec::from_iter(parts.chain([&b"\xfb"[..]]));
    let mut items = vec![item(b"key", b"value", None)];
    for a in &parts[1..] {
        for (b, c) in parts.iter().flat_map(|b| parts.iter().map(move |c| (b, c))) {
            let text = [*a, *b, *c].concat();
            items.extend([item(&text, b"", None), item(b"k", &text, Some(1500))]);
        }
    }
    items.push(item(b"Total", b"Sum", None));
    for format in [FileFormat::Jsonl, FileFormat::Csv] {
        let (rows, notes) = read(exported(format, &items)).unwrap();
        assert_eq!((rows.len(), &*notes), (items.len(), ""));
        for (row, item) in rows.iter().zip(&items) {
            let ttl = item.ttl_ms.map(Duration::from_millis);
            assert_eq!((&row.key, &row.value, row.ttl), (&item.key, &item.value, ttl));
        }
    }
}

#[test]
fn an_export_has_the_documented_form() {
    let items = [
        item(b"a", b"=1+1", Some(30_000)),
        item(b"@b", b"-1.5", Some(0)),
        item(b"c", b"x;=1", None),
        item(b"\xff", b"\xfb", None),
    ];
    let csv = "key,value,ttl,key_b64,value_b64\na,'=1+1,30s,,\n'@b,-1.5,1ms,,\nc,\"x;=1\",,,\n,,,/w==,'+w==\n";
    assert_eq!(exported(FileFormat::Csv, &items), csv);
    let jsonl = exported(FileFormat::Jsonl, &items);
    assert!(
        jsonl.starts_with("{\"key\":\"a\",\"value\":\"=1+1\",\"version\":7,\"ttl_ms\":30000,\"exported_unix_ms\":5000}\n")
    );
    assert!(jsonl.ends_with("{\"key_b64\":\"/w==\",\"value_b64\":\"+w==\",\"version\":7}\n"));
}

#[test]
fn files_are_read_as_other_programs_write_them() {
    for (file, note) in [
        ("key,value,ttl\na,é,30s\nb,2,\n", ""),
        ("\u{feff}key,value,ttl\r\na,é,30s\r\nb,2\r\n\u{1a}", ""),
        ("key,value,ttl\ra,é,30 S\rb,2,", ""),
        ("\n\nTTL;Value ;KEY;;\n0.5m;é;a;;\n;;;;\n \n\n;2;b;;\n", ""),
        ("key\tvalue\tttl_ms\tversion\na\té\t30000.0\t4\nb\t2\t\t5\n", ""),
        ("\"key\"|\"value_b64\"|\"ttl_s\"\n\"a\"|\"w6k\"|\"30\"\n\"b\"|\"Mg==\"|\"\"\n", ""),
        ("sep=;\r\nkey;value;ttl\r\na;é;30s\r\nb;2;\r\n", "1: all above the header in line 2"),
        ("\nKeys, \"all,,\n,,\nkey;value;ttl\na;é;30s\nb;2\n", "2: all above the header in line 4"),
        ("Keys, values, times\nKey,Value,Ttl Ms\na,é,30000\nb,2\n", "1: all above the header"),
        ("By,Ada,\n,,\nkey,value,ttl\na,é,30s\nb,2\n", "1: all above the header in line 3"),
        ("key, value, ttl\na, é, 30s\nb, 2, \n", "2: spaces beside separators are dropped"),
        (",key,value,ttl,Bottles\n0,a,é,30s,x\n1,b,2,,y\n", "\"Bottles\" is not imported"),
        ("key,value,ttl\na,é,30s\n\u{feff}key,value,ttl\nb,2,\n", "3: the header is repeated"),
        (
            "\u{feff}{\"Key\":\"a\",\"value\":\"é\",\"ttl\":\"30s\"}\r\n \r\n{\"key\":\"b\",\"value\":2}",
            "",
        ),
        (
            "{\"key\":\"a\",\"value\":\"\\u00e9\",\"ttl_ms\":3e4,\"x\":[]}\r{\"key\":\"b\",\"value\":\"2\",\"ttl_ms\":null}\r",
            "1: the member \"x\" is not imported",
        ),
    ] {
        let marked = format!("\u{feff}{}", file.trim_start_matches('\u{feff}'));
        let wide = |unit: fn(u16) -> [u8; 2]| marked.encode_utf16().flat_map(unit).collect();
        for bytes in [file.as_bytes().to_vec(), wide(u16::to_le_bytes), wide(u16::to_be_bytes)] {
            let (rows, notes) = read(&bytes).unwrap_or_else(|error| panic!("{file:?}: {error}"));
            assert_eq!(brief(&rows), "a=é/30000 b=2", "{file:?}");
            assert!(
                notes.contains(note) && notes.is_empty() == note.is_empty(),
                "{file:?}: {notes}"
            );
        }
    }
}

#[test]
fn cells_are_data_as_they_stand() {
    let (rows, notes) = read("key,value\n007,1.50\na, b\n'c,5\" disk\nd,\"x\r\ny\"\n").unwrap();
    assert_eq!(brief(&rows), "007=1.50 a= b 'c=5\" disk d=x\r\ny");
    assert_eq!(notes, "3: spaces around a key or value are imported with it");
    for empty in ["", "\u{feff}\r\n", "key,value"] {
        assert_eq!(read(empty).unwrap().0, []);
    }
}

#[test]
fn a_header_that_does_not_end_is_too_long() {
    for (above, line) in [("", 1), ("\n\n", 3)] {
        let problem = read(format!("{above}key,value{}", "x".repeat(1 << 20))).unwrap_err();
        assert!(problem.starts_with(&format!("{line}: the line is too long")), "{problem}");
    }
}

#[test]
fn what_is_wrong_or_ambiguous_is_named_with_its_line() {
    for (file, problem) in [
        (&b"\na,1\nb,2\n"[..], "2: \"a,1\" is neither a JSON object nor a header"),
        (b"a,1\nb,\nkey,value\nz,3\n", "1: this could be a row, but the header is in line 3"),
        (b"key,value\nSum,1\na,2\nTotal,3\n,\n", "4: the last row looks like the sum"),
        (b"key,ttl,key_b64,value_b64\n", "1: the column value of this export is missing"),
        (b"key,value,ttl_ms\na,1,1.23E+08\n", "2: ttl_ms \"1.23E+08\" has an exponent"),
        (b"// keys\n{\"key\":\"a\"}", "1: the line is not a JSON object"),
        (b"key,value,Key\n", "1: the column key occurs twice"),
        (b"key,value,tll\n", "1: the column \"tll\" is unknown"),
        (b"key,value,TTL (s)\n", "1: the column \"TTL (s)\" is unknown"),
        (b"key,value\r\na,\"1\r\n2\"\r\n\r\nb,\"3\r\nc,4\r\n", "5: the quote that begins column 2"),
        (b"key,value\ra,1\rb,\"x\" y\r", "3: the quote that begins column 2"),
        (b"key,value\na,\"x\nb,\"y\"\n", "2: the quote that begins column 2"),
        (b"key,value\na,\"x\"\"", "2: the quote that begins column 2"),
        (b"key,value\na,\"", "2: the quote that begins column 2"),
        (b"key,value\na, \"x\"\n", "2: the cell \" \"x\"\" has a space before its quote"),
        (b"key,value\na,1,5\n", "2: column 3 has the text \"5\""),
        (b"key,value,\na,1,5\n", "2: column 3 has the text \"5\""),
        (b"key,value\na;1\n", "2: the row \"a;1\" has no \",\""),
        (b"key,ttl,value\na,1s\n", "2: the row has no value"),
        (b"key,value\n,1\n", "2: the key is empty"),
        (b"key,value\na,1\nkey,value\n", "3: the row repeats the header"),
        (b"key,value\na,1\nb,\xe9\n", "3: the line is not valid text"),
        (b"key,value,ttl\na,1,30\n", "2: ttl \"30\" has no unit"),
        (b"key,value,ttl\na,1,0s\n", "2: ttl \"0s\" must be at least 1ms"),
        (b"key,value,ttl\na,1,1M\n", "2: ttl \"1M\" must be a duration"),
        (b"key,value,ttl\na,1,1 5s\n", "2: ttl \"1 5s\" must be a duration"),
        (
            b"key,value,ttl_s\na,1,18446744073709551615\n",
            "2: ttl_s \"18446744073709551615\" must be at most",
        ),
        (b"key;value;ttl_ms\na;1;30.000\n", "2: ttl_ms \"30.000\" must be a whole number"),
        (b"key,value,ttl,ttl_s\na,1,1s,1\n", "2: the row has both ttl and ttl_s"),
        (b"key,value,value_b64\na,1,MQ==\n", "2: the row has both value and value_b64"),
        (b"key,value_b64\na,#NAME?\n", "2: value_b64 is not base64"),
        (b"PK\x03\x04", "1: this is a workbook"),
        (b"\xff\xfe{\0\0\xd8}\0", "1: the line is not valid text"),
        (b"\r\n\r\n{\"key\":\"a\",\"value\":\"1", "3: the line is not valid JSON: EOF"),
        (b"{\"key\":\"a\",\"version\":1}", "1: the row has no value"),
        (b"{\"key\":\"a\",\"value\":null}", "1: the row has no value"),
        (b"{\"key\":1.10,\"value\":\"\"}", "1: key must be a string"),
        (b"{\"key\":\"a\",\"key\":\"b\",\"value\":\"\"}", "1: key occurs twice"),
        (b"{\"key\":\"a\",\"value\":\"\",\"expires\":1}", "1: the member \"expires\" is unknown"),
    ] {
        let found = read(file).unwrap_err();
        assert!(found.starts_with(problem), "{}: {found}", file.escape_ascii());
    }
}

#[test]
fn an_encoding_can_be_named_and_spans_buffers() {
    let hints = Hints { encoding: Some(encoding_rs::WINDOWS_1252), ..Hints::default() };
    let (rows, _) = read_from(&b"key,value\na,\x80\xe9"[..], &hints).unwrap();
    assert_eq!(brief(&rows), "a=€é");

    let value = "x😀".repeat(100_000);
    let file = format!("\u{feff}key,value\na,{value}\n");
    let (rows, _) = read(Vec::from_iter(file.encode_utf16().flat_map(u16::to_le_bytes))).unwrap();
    assert!(rows[0].value == value);
}

#[test]
fn utf_16_without_a_mark_is_refused_until_it_is_named() {
    for file in [
        "key,value\na,é\n",
        "\r\nkey;value\r\na;é",
        "標題\n\nkey,value\na,é\n",
        "{\"key\":\"a\",\"value\":\"é\"}\n",
        "[{\"key\":\"a\",\"value\":\"é\"}]",
    ] {
        let wide = |unit: fn(u16) -> [u8; 2]| Vec::from_iter(file.encode_utf16().flat_map(unit));
        for (bytes, encoding) in [
            (wide(u16::to_le_bytes), encoding_rs::UTF_16LE),
            (wide(u16::to_be_bytes), encoding_rs::UTF_16BE),
        ] {
            let problem = read(&bytes).unwrap_err();
            assert!(problem.contains("zero bytes") && problem.contains("--encoding"), "{problem}");
            let hints = Hints { encoding: Some(encoding), ..Hints::default() };
            assert_eq!(brief(&read_from(Cursor::new(bytes), &hints).unwrap().0), "a=é", "{file:?}");
        }
    }
    assert!(read(b"\xff\xfe\0\0k\0\0\0").unwrap_err().contains("UTF-32"));
    assert_eq!(brief(&read("key,value\n\0,\0\n").unwrap().0), "\0=\0");
}

#[test]
fn a_mark_overrides_the_named_encoding() {
    let hints = Hints { encoding: Some(encoding_rs::WINDOWS_1252), ..Hints::default() };
    let (rows, _) = read_from("\u{feff}key,value\na,é".as_bytes(), &hints).unwrap();
    assert_eq!(brief(&rows), "a=é");
}

#[test]
fn a_quote_that_never_ends_does_not_take_all_memory() {
    let endless = b"key,value\na,1\nb,\"".chain(std::io::repeat(b'x'));
    let problem = read_from(endless, &Hints::default()).unwrap_err();
    assert!(problem.starts_with("3: the row has more than 57.0 MiB"), "{problem}");
}

#[test]
fn a_row_is_refused_at_its_first_cell_beyond_the_limit() {
    let endless = b"key,value\na,1\nb,2".chain(std::io::repeat(b','));
    let problem = read_from(endless, &Hints::default()).unwrap_err();
    assert_eq!(problem, "3: the row has more than 16384 cells");
    for (cells, end) in [(16_384, ""), (16_384, "\n"), (16_385, ""), (16_385, "\n")] {
        let file = format!("key,value\na,1{}{end}", ",".repeat(cells - 2));
        assert_eq!(read(file).is_ok(), cells == 16_384);
    }
}

#[test]
fn a_file_may_end_anywhere() {
    let items = [item(b"a", b"\"x\",\r\n\xc3\xa9", Some(5)), item(b"\xff", b"=", None)];
    for format in [FileFormat::Jsonl, FileFormat::Csv] {
        let file = exported(format, &items);
        let wide =
            Vec::from_iter(format!("\u{feff}{file}").encode_utf16().flat_map(u16::to_le_bytes));
        for bytes in [file.as_bytes(), &wide] {
            for end in 0..bytes.len() {
                assert!(read(&bytes[..end]).map_or(0, |(rows, _)| rows.len()) <= items.len());
            }
        }
    }
}

#[test]
fn an_export_that_is_cut_within_a_row_is_refused_or_unchanged() {
    for last in [item(b"b", b"a text", Some(5000)), item(b"b", b"\xff23456", None)] {
        let whole = exported(FileFormat::Csv, &[last]);
        let expected = brief(&read(&whole).unwrap().0);
        for end in header(FileFormat::Csv).len() + 1..whole.len() {
            if let Ok((rows, _)) = read(&whole[..end]) {
                assert_eq!(brief(&rows), expected, "{:?}", &whole[..end]);
            }
        }
    }
}

#[test]
fn short_and_padded_rows_above_the_header_are_refused() {
    for file in ["a,1\nkey,value,ttl\nz,3\n", "a, 1\nkey, value\nz, 3\n"] {
        assert!(read(file).is_err(), "{file:?}");
    }
}

#[test]
fn options_choose_the_columns_and_the_prefix() {
    let named = "--key-column code --value-column länder_name";
    for (flags, file, expected) in [
        (named, "Title\n\nkey;LÄNDER NAME;Code\nx;Norge;NO\n", "NO=Norge"),
        ("--key-column value --value-column key", "key,value\na,1\n", "1=a"),
        ("--value-column value_b64", "key,value,value_b64\na,x,MQ==\n", "a=1"),
        ("--prefix p/", "key,value\na,1\n", "p/a=1"),
        ("--ttl-column Expires", "key,value,expires,ttl\na,1,30s,x\n", "a=1/30000"),
        ("--ttl-column TTL(s) --ttl-unit s", "key,value,TTL (s)\na,1,30\nb,2,\n", "a=1/30000 b=2"),
        ("--ttl-unit ms", "key,value,ttl\na,1,30\n", "a=1/30"),
        ("--ignore-column ttl --ignore-column exp", "key,value,ttl,exp\na,1,-1,x\n", "a=1"),
    ] {
        assert_eq!(
            read_with(flags, file).map(|(rows, _)| rows).as_deref(),
            Ok(expected),
            "{flags}"
        );
    }
    let long = format!("--prefix {}", "p".repeat(4096));
    for (flags, file, problem) in [
        (
            "",
            "Code;Name\nNO;Norge\n",
            "choose --key-column and --value-column from \"Code\", \"Name\"",
        ),
        ("--key-column id", "key,value\na,1\n", "with the columns \"id\" and value"),
        ("--ttl-column ttl", "key,value\na,1\n", "the header has no column \"ttl\""),
        ("--ttl-column at --ttl-unit s", "key,value,at\na,1,1800000000\n", "not a timestamp"),
        ("--key-column a --value-column A", "", "named by two options"),
        ("--prefix p", "key,value\n,1\n", "2: the key is empty"),
        (&long, "key,value\na,1\n", "2: with --prefix"),
    ] {
        let found = read_with(flags, file).unwrap_err();
        assert!(found.contains(problem), "{file:?}: {found}");
    }
}

#[test]
fn an_expiry_is_never_left_out_silently() {
    let expiries = "cacheTTL,PTTL,T.T.L.,keyttl,timeToLive,Max-Age,validUntil,Valid To,exp,EXP_DATE,expiresAt,EX,lease,not_after,\
        timeout,Ablaufdatum,Gültig bis,过期时间";
    for name in expiries.split(',') {
        let csv = format!("key,value,{name}\na,1,30\n");
        let json = format!(r#"[{{"key":"a","value":"1","{name}":30}}]"#);
        for (flags, file) in [("", &csv), ("--value-column value", &csv), ("", &json)] {
            let found = read_with(flags, file).unwrap_err();
            assert!(found.contains("looks like an expiry"), "{file}: {found}");
        }
    }
    for name in ["settled", "export", "experience", "release", "width_px", "valid_token", "index"] {
        assert_eq!(read_with("", &format!("key,value,{name}\na,1,30\n")).unwrap().0, "a=1");
    }
}

#[test]
fn tables_for_people_are_refused() {
    for file in [
        "| key | value |\n|-----|-------|\n| a   | 1     |\n",
        "key | value\n:--- | ---:\na | 1\n",
        "|key|value|\n|-|-|\n|a|1|\n",
        "| key | value |\n| a   | 1     |\n",
        " key | value \r\n-----+-------\r\n a   | 1\r\n(1 row)\r\n",
        "+-----+-------+\n| key | value |\n+-----+-------+\n| a   | 1     |\n",
        "┌─────┬───────┐\n│ key │ value │\n",
        "key,value\n---,-----\na,1\n",
        "KEY  VERSION  VALUE\na    1        x\n",
    ] {
        let found = read_with("", file).unwrap_err();
        assert!(found.contains("formatted for people"), "{file:?}: {found}");
    }
    assert_eq!(read_with("", "key,value\n---,\n-,-\n").unwrap().0, "---= -=-");
}

#[test]
fn a_stray_carriage_return_is_noted() {
    let (rows, notes) = read("key,value\na,x\ry,w\nb,z\n").unwrap();
    assert_eq!(brief(&rows), "a=x y=w b=z");
    assert!(notes.starts_with("3: the file mixes CR and LF"), "{notes}");
    assert_eq!(read("key,value\r\na,\"x\ry\"\nb,z\r\nc,1\r").unwrap().1, "");
}
