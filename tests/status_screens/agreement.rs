//! The CLI, the web UI and the metrics agree on each director's state and each cause.

use std::collections::BTreeSet;

use lvsmesh_agent::metrics::{cause_samples, director_samples, state_samples};
use lvsmesh_agent::ui::fleet_json;
use lvsmesh_ctl::{explain_first_vip, render_status, render_top};
use lvsmesh_tests::pair_status::{all_combinations, causes};

#[test]
fn all_views_agree_in_every_combination_of_faults() {
    let mut states_seen = BTreeSet::new();
    for status in all_combinations() {
        let (screen, page) = (render_status(&status, false), fleet_json(&status, None, 0));
        let state = &state_samples(&status)[0].labels[0].1;
        assert!(
            screen.starts_with(&state.to_uppercase()) && page["summary"]["state"] == *state,
            "{screen}"
        );
        let top = render_top(&status).to_lowercase();
        assert!(top.starts_with(&format!("{}: {state}, ", status.fleet)), "{screen}{top}");

        let (directors, explanation) = (director_samples(&status), explain_first_vip(&status));
        assert_eq!(directors.len(), 2, "{screen}");
        for (index, sample) in directors.iter().enumerate() {
            let [name, state] = [0, 1].map(|label| &sample.labels[label].1);
            assert!(
                screen.contains(&format!("{name}     192.0.2.10{}  {state}", index + 1)),
                "{screen}"
            );
            assert!(explanation.contains(&format!("\n{name}  {state}")), "{screen}{explanation}");
            assert_eq!(page["nodes"][index]["state"], *state);
            states_seen.insert(state.clone());
        }

        let (printed, shown) = (causes(&screen), page["summary"]["causes"].as_array().unwrap());
        assert_eq!(printed.len(), shown.len(), "{screen}");
        let mut counted = cause_samples(&status);
        for (line, cause) in printed.iter().zip(shown) {
            assert!(line.ends_with(cause["what"].as_str().unwrap()), "{screen}");
            let nodes: Vec<String> = serde_json::from_value(cause["nodes"].clone()).unwrap();
            let labels = [
                ("weight", cause["weight"].as_str().unwrap().to_owned()),
                ("nodes", nodes.join(",")),
            ];
            counted.iter_mut().find(|it| it.labels == labels).unwrap().value -= 1.0;
        }
        assert!(counted.iter().all(|it| it.value == 0.0), "{screen}{counted:?}");
    }
    assert_eq!(
        Vec::from_iter(states_seen),
        ["drained", "holder", "not ready", "standby", "unreachable"]
    );
}
