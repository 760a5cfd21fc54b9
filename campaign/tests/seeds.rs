//! The scenarios in `simulator/seeds`. Each is the smallest that shows what goes wrong when one
//! rule is left out, and has the name of that mutant; or it failed once, and must not again.

use std::{fs, path::Path};

use cartwheel_campaign::simulate::{Scenario, play};
use cartwheel_simulator::protocol::rules::{HAS_MUTANTS, Mutant, Rules};

#[test]
fn saved_scenarios_pass_and_catch_their_mutants() {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("../simulator/seeds");
    let mut count = 0;
    let mut unnoticed = Vec::new();
    for file in fs::read_dir(dir).expect("the folder is there") {
        let path = file.expect("it can be listed").path();
        let text = fs::read_to_string(&path).expect("it can be read");
        let scenario: Scenario = serde_json::from_str(&text).expect("a scenario");
        let sound = play(&scenario, Rules::sound()).failure;
        assert_eq!(sound, None, "{}", path.display());
        let name = path.file_stem().map(|name| name.to_string_lossy()).unwrap_or_default();
        if let Some(mutant) = Mutant::named(&name).filter(|_| HAS_MUTANTS) {
            let rules = Rules::with_mutant(Some(mutant)).expect("there are mutants");
            if play(&scenario, rules).failure.is_none() {
                unnoticed.push(name.into_owned());
            }
        }
        count += 1;
    }
    assert!(count > 0, "there are no scenarios");
    assert_eq!(unnoticed, [""; 0], "these scenarios no longer show what their rule is for");
}
