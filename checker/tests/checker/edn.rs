//! EDN, and what else Clojure prints.

use cartwheel_checker::Value;

use crate::formats::read;

/// Reads a form as the value of an event.
fn value(form: &str) -> Result<Value, String> {
    let event = format!("{{:type :ok :process 0 :f :add :value {form}}}\n");
    read("h.edn", event.as_bytes()).map(|mut events| events.remove(0).value)
}

#[test]
fn every_form_that_clojure_prints_is_read() {
    let forms = [
        ("[5N +5 -0 0x1F -2r101]", "[5 5 0 31 -5]"),
        ("-9223372036854775808", "-9223372036854775808"),
        (
            "[9223372036854775808 9223372036854775809N]",
            "[9223372036854775808N 9223372036854775809N]",
        ),
        ("[0.5M 1E+3M -1/2 1.0E10 2.]", "[0.5M 1000M -1/2 10000000000.0 2.0]"),
        ("[5.00M 0.05e2M -50E-1M 5.M -0.00M 0E+9M -0.0]", "[5M 5M -5M 5M 0M 0M 0.0]"),
        ("[1.0000000000000000010M 10E+399M]", "[1000000000000000001E-18M 1E400M]"),
        (r#"#uuid "00AB""#, r#"#uuid "00ab""#),
        ("[##Inf ##-Inf ##NaN]", "[##Inf ##-Inf ##NaN]"),
        (r#""caf\u00e9 \ud83d\uded2 \b\f\t""#, r#""café 🛒 \u0008\u000c\t""#),
        (
            r"[\u00e9 \é \u \o101 \space \newline \a\b \(]",
            r#"["é" "é" "u" "A" " " "\n" "a" "b" "("]"#,
        ),
        ("[:a/b :1 a.b$fn__1 - -> nil?]", "[:a/b :1 a.b$fn__1 - -> nil?]"),
        ("#:db{:id 1, :a/b 2, 3 4}", "{3 4, :a/b 2, :db/id 1}"),
        (r#"#object[java.lang.Object 0x1f "a@1f"]"#, r#"#object [java.lang.Object 0 "a@1f"]"#),
        ("#{#object[A 0x1 1] #object[A 0x2 1]}", "#{#object [A 0 1]}"),
        ("{[#object[A 0x1 1]] 2, [#object[A 0x2 1]] 2}", "{[#object [A 0 1]] 2}"),
        (r#"[#inst "soon" #'a/b #"\d\""]"#, r#"[#inst "soon" #'a/b #"\d\""]"#),
        ("^{:line 1} (1 #_ #_ 2 3 4 #_5)", "[1 4]"),
    ];
    for (form, printed) in forms {
        assert_eq!(value(form).expect(form).to_string(), printed);
        assert_eq!(value(printed), value(form), "{form}");
    }
}

#[test]
fn instants_are_equal_in_any_spelling() {
    let instant = |text| value(&format!(r#"#inst "{text}""#)).expect(text);
    let spellings = ["2026", "2026-01-01T00:00:00.000000000-00:00", "2025-12-31T18:30:00.0-05:30"];
    for text in spellings {
        assert_eq!(instant(text), instant("2026-01-01T00:00:00.000-00:00"));
        assert_ne!(instant(text), instant("2026-01-01T00:00:00.000000001-00:00"));
    }
}

#[test]
fn malformed_form_is_refused_with_its_cause() {
    let forms = [
        (r#""\ud83d""#, "half of a surrogate pair"),
        (r#""\u12""#, r"invalid escape \u12"),
        (r#""\q""#, r"invalid escape \q"),
        (r"\nope", r"unknown character \nope"),
        ("010", "invalid number 010"),
        ("1.5N", "invalid number 1.5N"),
        ("1.2.3M", "invalid number 1.2.3M"),
        ("[1 \0\0 2]", "unexpected character U+0000"),
        ("99r1", "invalid number 99r1"),
        ("##Infinity", "unknown `##Infinity`"),
        ("#<Object>", "unknown `#<`"),
        ("#{5 5N}", "the element 5 twice"),
        ("{:a 1 :a #object[A 0x1 1]}", "the key a is given twice"),
        ("{:a 1 :a 2}", "the key a is given twice"),
        ("{:a}", "unexpected `}`"),
        ("[1)", "unexpected `)`"),
    ];
    for (form, cause) in forms {
        let error = value(form).expect_err(form);
        assert!(error.starts_with("line 1: ") && error.contains(cause), "{form}: {error}");
    }
}
