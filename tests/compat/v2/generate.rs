//! Random sequences of requests for a few keys. Half of the requests meet a key in a state that matters to them,
//! because there are so few.

use super::Call;

pub enum Step {
    Call(Call),
    /// A client begins to wait.
    Wait(String),
}

struct Dice(u64);

impl Dice {
    fn below(&mut self, end: usize) -> usize {
        self.0 = self
            .0
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        ((self.0 >> 33) as usize) % end
    }

    fn one<'t>(&mut self, of: &[&'t str]) -> &'t str {
        of[self.below(of.len())]
    }

    fn flag(&mut self) -> &'static str {
        self.one(&["true", "false", "true", "false", "1", "0", "T", "x"])
    }
}

/// `first` is the index at the start.
pub fn sequence(seed: u64, operations: usize, first: u64) -> impl Iterator<Item = Step> {
    let mut dice = Dice(seed.wrapping_mul(1_000_003));
    for _ in 0..5 {
        dice.below(2);
    }
    let mut waits = 0;
    (0..operations).map(move |done| {
        if waits < 4 && dice.below(25) == 0 {
            waits += 1;
            return Step::Wait(wait(&mut dice));
        }
        Step::Call(query(&mut dice, first + done as u64))
    })
}

fn path(dice: &mut Dice) -> String {
    let depth = 1 + dice.below(3);
    let mut path = String::from("/t");
    for _ in 0..depth {
        path += "/";
        path += dice.one(&["a", "b", "_h", "c%20d", "%C3%A9%3C%26", "x-b"]);
    }
    match dice.below(60) {
        0 => "/".to_owned(),
        1 => path + "/",
        2 => "/t".to_owned(),
        _ => path,
    }
}

fn wait(dice: &mut Dice) -> String {
    let recursive = dice.one(&["true", "false"]);
    let stream = dice.one(&["", "", "&stream=true"]);
    format!("/v2/keys{}?wait=true&recursive={recursive}{stream}", path(dice))
}

/// `index` is about the present one.
fn query(dice: &mut Dice, index: u64) -> Call {
    let path = path(dice);
    let mut fields = Vec::new();
    let verb = dice.one(&["PUT", "PUT", "PUT", "PUT", "POST", "DELETE", "GET", "GET", "HEAD"]);
    if verb == "GET" || verb == "HEAD" {
        fields.push(format!("recursive={}", dice.one(&["true", "false"])));
        fields.push("sorted=true".to_owned());
        if dice.below(5) == 0 {
            fields.push(format!("quorum={}", dice.flag()));
        }
        return Call::new(verb, format!("/v2/keys{path}?{}", fields.join("&")));
    }
    let ttl = dice.below(5) == 0;
    let refresh = dice.below(if ttl { 3 } else { 40 }) == 0;
    if !refresh || dice.below(10) == 0 {
        let values = [
            "",
            "1",
            "1",
            "2",
            "two+words",
            "%22%5C%0A%09%3C%3E%26%01%7F%E2%80%A8%C3%A9%FF",
        ];
        fields.push(format!("value={}", dice.one(&values)));
    }
    if refresh {
        fields.push("refresh=true".to_owned());
    }
    if ttl {
        fields.push(format!(
            "ttl={}",
            dice.one(&["1000", "2000", "3000", "1000", "", "x", "-1"])
        ));
    }
    for (name, one_in) in [("dir", 5), ("recursive", 5), ("noValueOnSuccess", 12)] {
        if dice.below(one_in) == 0 {
            fields.push(format!("{name}={}", dice.flag()));
        }
    }
    if dice.below(4) == 0 {
        fields.push(format!("prevExist={}", dice.flag()));
    }
    if dice.below(6) == 0 {
        fields.push(format!("prevValue={}", dice.one(&["1", "1", "2", "two+words", ""])));
    }
    if dice.below(8) == 0 {
        let back = dice.below(8) as u64;
        let given = index.saturating_sub(back).to_string();
        fields.push(format!(
            "prevIndex={}",
            dice.one(&[&given, &given, &given, "0", "", "x"])
        ));
    }
    let in_query = verb == "DELETE" || dice.below(3) == 0;
    if in_query {
        Call::new(verb, format!("/v2/keys{path}?{}", fields.join("&")))
    } else {
        Call::new(verb, format!("/v2/keys{path}")).form(fields.join("&"))
    }
}
