//! Draws derived features, as text over the results and request values of a view.

use featuregrid_protocol::expression::{ResultType, ValueType, read};
use featuregrid_protocol::plan::{DerivedFeature, ViewPlan};

use super::default;
use crate::random::RandomStream;

/// Adds a few derived features over earlier results and request values.
pub(super) fn derive(view: &mut ViewPlan, random: &mut RandomStream) {
    view.derived.clear();
    let count = random.below(6) as usize;
    let mut results: Vec<NamedInput> =
        (0..view.features.len()).map(|at| (format!("r{at}"), view.result_type(at))).collect();
    let sent: Vec<NamedInput> =
        view.request.iter().map(|value| (format!("request.{}", value.name), value.kind.into())).collect();
    for at in 0..count {
        let mut inputs: Vec<(&str, ResultType)> = results.iter().map(|(name, of)| (name.as_str(), *of)).collect();
        // Later results get unnamed placeholders, because request values are numbered after all results.
        inputs.resize(view.features.len() + count, ("", ValueType::Int.into()));
        inputs.extend(sent.iter().map(|(name, of)| (name.as_str(), *of)));
        let (features, derived) = results.split_at(view.features.len());
        let groups = if random.chance(800) { vec![features, features, derived, &sent] } else { vec![&sent[..]] };
        let mut writer = FormulaWriter { groups, random };
        // A formula with too many digits or steps is refused, and another one drawn.
        let formula = std::iter::repeat_with(|| read(&writer.formula(), &inputs, false)).find_map(Result::ok);
        let Some(formula) = formula else { unreachable!("the source of formulas is endless") };
        let of = ResultType::Scalar(formula.of);
        let default = default(of, random).filter(|_| random.chance(300));
        results.push((format!("r{}", results.len()), of));
        view.derived.push(DerivedFeature { name: format!("derived_{at}"), formula, default });
    }
}

type NamedInput = (String, ResultType);

struct FormulaWriter<'a> {
    /// The inputs. Each group is equally likely, so that the many features do not crowd out the others.
    groups: Vec<&'a [NamedInput]>,
    random: &'a mut RandomStream,
}

impl FormulaWriter<'_> {
    fn formula(&mut self) -> String {
        match self.random.below(10) {
            0 => self.truth(2),
            1 => format!("replace({}, 'a', {})", self.single(ValueType::Text), self.single(ValueType::Text)),
            2 => self.single(ValueType::Timestamp),
            3..6 => self.number(1),
            _ => self.number(3),
        }
    }

    fn number(&mut self, depth: u64) -> String {
        let below = depth.saturating_sub(1);
        match self.random.below(depth * 2 + 1) {
            0 => self.operand().unwrap_or_else(|| self.single(ValueType::Int)),
            1 => format!("coalesce({}, {})", self.number(below), self.number(below)),
            2 => format!("({} ? {} : null)", self.truth(below), self.number(below)),
            _ => format!("({} {} {})", self.number(below), self.one_of(&["+", "-", "*", "/"]), self.number(below)),
        }
    }

    fn truth(&mut self, depth: u64) -> String {
        match self.random.below(6) {
            0 => format!("({} < 'p')", self.single(ValueType::Text)),
            1 => format!("({} || is_null({}))", self.single(ValueType::Bool), self.single(ValueType::Text)),
            2 => format!("({} && {} > 0)", self.single(ValueType::Bool), self.number(depth)),
            3 | 4 if let Some((list, of)) = self.list() => match self.one_of(&["in", "exists", "all"]) {
                "in" => format!("({} in {list})", self.single(of)),
                quantifier => format!("{list}.{quantifier}(x, {})", self.item_condition(of)),
            },
            _ => format!("({} > {})", self.number(depth), self.number(depth)),
        }
    }

    /// A number made of inputs of a random shape; `None` if there are none.
    fn operand(&mut self) -> Option<String> {
        Some(match self.random.below(12) {
            0 | 1 => {
                let (list, of) = self.list()?;
                let aggregate = self.one_of(&["sum", "mean", "min", "max", "size"]);
                format!("{aggregate}({list}.map(x, {}))", self.as_number("x", of))
            }
            2 => {
                let (histogram, of) = self.input(|of| matches!(of, ResultType::Counts(_)))?;
                let value = self.single(of);
                if of.is_number() { format!("{histogram}[int({value})]") } else { format!("{histogram}[{value}]") }
            }
            3 => {
                let is_vector = |of| matches!(of, ResultType::Vector(_));
                let (left, _) = self.input(is_vector)?;
                let right = match self.random.chance(500) {
                    true => self.input(is_vector)?.0,
                    false => format!("[1, -0.3, {}]", self.single(ValueType::Float)),
                };
                format!("{}({left}, {right})", self.one_of(&["dot", "cosine"]))
            }
            4 => format!("{}.{}", self.random.between(-3, 3), self.random.below(10)),
            _ => {
                let (name, of) = self.input(ResultType::is_scalar)?;
                self.as_number(&name, of)
            }
        })
    }

    fn as_number(&mut self, name: &str, of: ValueType) -> String {
        match (of, self.random.below(8)) {
            (ValueType::Bool, _) => format!("({name} ? 2 : 0.5)"),
            (ValueType::Text, 0..4) => format!("one_hot({name}, {})", self.one_of(&["'DE'", "'purchase'"])),
            (ValueType::Text, _) => format!("size(lower({name}))"),
            (ValueType::Timestamp, 0..4) => format!("hour_of_day({name}, 'Asia/Kathmandu')"),
            (ValueType::Timestamp, _) => format!("({name} - timestamp('2026-01-01T00:00:00Z'))"),
            (_, 0) => format!("bucketize({name}, [-1, 0.5, 100])"),
            (_, 1) => format!("{}({name})", self.one_of(&["tan", "asin", "acos", "radians"])),
            _ => name.to_owned(),
        }
    }

    /// An input, an item of a list or a literal that can be compared with a value of this type.
    fn single(&mut self, of: ValueType) -> String {
        match (self.random.below(4), of) {
            (0, _) if let Some(list) = self.list_like(of) => format!("{list}[{}]", self.random.below(3)),
            (0..3, _) if let Some((name, _)) = self.input(|it| it.is_scalar() && are_alike(it.item(), of)) => name,
            (_, ValueType::Bool) => "true".into(),
            (_, ValueType::Text) => self.one_of(&["'a'", "'purchase'"]).into(),
            (_, ValueType::Timestamp) => "timestamp('2026-01-01T12:01:00Z')".into(),
            _ => self.random.below(3).to_string(),
        }
    }

    /// A list, and the type of its items.
    fn list(&mut self) -> Option<(String, ValueType)> {
        let (name, of) = self.input(|of| matches!(of, ResultType::List(_) | ResultType::Vector(_)))?;
        let list = match self.random.below(4) {
            0 => format!("distinct({name})"),
            1 => format!("{name}.filter(x, {})", self.item_condition(of)),
            _ => name,
        };
        Some((list, of))
    }

    fn item_condition(&mut self, of: ValueType) -> String {
        match self.list_like(of).filter(|_| self.random.chance(500)) {
            Some(list) => format!("x in {list}"),
            None => format!("x != {}", self.single(of)),
        }
    }

    fn list_like(&mut self, of: ValueType) -> Option<String> {
        self.input(|it| matches!(it, ResultType::List(list) if are_alike(list.item, of))).map(|(name, _)| name)
    }

    /// The name of an input whose type fits, and the type of its items.
    fn input(&mut self, fits: impl Fn(ResultType) -> bool) -> Option<(String, ValueType)> {
        let fitting = self.groups.iter().map(|group| group.iter().filter(|(_, of)| fits(*of)).collect::<Vec<_>>());
        let groups: Vec<_> = fitting.filter(|group| !group.is_empty()).collect();
        let group = self.random.pick(&groups)?;
        self.random.pick(group).map(|(name, of)| (name.clone(), of.item()))
    }

    fn one_of(&mut self, words: &[&'static str]) -> &'static str {
        words[self.random.below(words.len() as u64) as usize]
    }
}

fn are_alike(one: ValueType, other: ValueType) -> bool {
    one == other || (one.is_number() && other.is_number())
}
