//! Expands the `macro_rules!` macros that declare types, such as `number!` and `words!`.
//!
//! It handles what those need: one rule, and repetitions with `*` that have no separator.

use proc_macro2::{Group, TokenStream, TokenTree};
use std::collections::BTreeMap;

/// What the variables of a pattern have matched.
#[derive(Default)]
struct Bindings {
    variables: BTreeMap<String, TokenStream>,
    /// The bindings of each round of each repetition.
    rounds: Vec<Bindings>,
}

/// Applies the first rule of `definition` to `input`. Returns `None` if it does not match.
pub(crate) fn expand(definition: &TokenStream, input: &TokenStream) -> Option<TokenStream> {
    let rule = trees(definition.clone());
    let [TokenTree::Group(pattern), _, _, TokenTree::Group(body), ..] = &rule[..] else {
        return None;
    };
    let mut bindings = Bindings::default();
    bind_all(pattern.stream(), input.clone(), &mut bindings)?;
    substitute(&trees(body.stream()), &[&bindings])
}

fn trees(stream: TokenStream) -> Vec<TokenTree> {
    stream.into_iter().collect()
}

fn is(tree: &TokenTree, text: &str) -> bool {
    !matches!(tree, TokenTree::Group(_)) && tree.to_string() == text
}

fn bind_all(pattern: TokenStream, input: TokenStream, bindings: &mut Bindings) -> Option<()> {
    let input = trees(input);
    let rest = bind(&trees(pattern), &input, bindings)?;
    rest.is_empty().then_some(())
}

/// Matches the start of `input`, and returns the rest.
fn bind<'i>(
    mut pattern: &[TokenTree],
    mut input: &'i [TokenTree],
    bindings: &mut Bindings,
) -> Option<&'i [TokenTree]> {
    loop {
        pattern = match pattern {
            [] => return Some(input),
            [dollar, TokenTree::Group(repeated), _, rest @ ..] if is(dollar, "$") => {
                let (repeated, mut round) = (trees(repeated.stream()), Bindings::default());
                while let Some(left) = bind(&repeated, input, &mut round)
                    && left.len() < input.len()
                {
                    bindings.rounds.push(std::mem::take(&mut round));
                    input = left;
                }
                rest
            }
            [dollar, name, _, kind, rest @ ..] if is(dollar, "$") => {
                // An attribute fills its brackets, and the other fragments are single tokens.
                let length = if is(kind, "meta") { input.len() } else { 1 };
                let (matched, left) = input.split_at_checked(length)?;
                let matched = matched.iter().cloned().collect();
                bindings.variables.insert(name.to_string(), matched);
                input = left;
                rest
            }
            [expected, rest @ ..] => {
                let (found, left) = input.split_first()?;
                match (expected, found) {
                    (TokenTree::Group(expected), TokenTree::Group(found)) => {
                        bind_all(expected.stream(), found.stream(), bindings)?;
                    }
                    _ => is(found, &expected.to_string()).then_some(())?,
                }
                input = left;
                rest
            }
        };
    }
}

/// Fills in the variables of `body`. Returns `None` if one is in none of the `scopes`.
fn substitute(mut body: &[TokenTree], scopes: &[&Bindings]) -> Option<TokenStream> {
    let mut output = TokenStream::new();
    loop {
        body = match body {
            [] => return Some(output),
            [dollar, TokenTree::Group(repeated), _, rest @ ..] if is(dollar, "$") => {
                // The rounds of other repetitions lack these variables, and so add nothing.
                for round in &scopes.last()?.rounds {
                    let scopes = [scopes, &[round]].concat();
                    output.extend(substitute(&trees(repeated.stream()), &scopes));
                }
                rest
            }
            [dollar, name, rest @ ..] if is(dollar, "$") => {
                let name = name.to_string();
                let value = scopes.iter().find_map(|scope| scope.variables.get(&name));
                output.extend(value?.clone());
                rest
            }
            [TokenTree::Group(group), rest @ ..] => {
                let inner = substitute(&trees(group.stream()), scopes)?;
                output.extend([TokenTree::from(Group::new(group.delimiter(), inner))]);
                rest
            }
            [other, rest @ ..] => {
                output.extend([other.clone()]);
                rest
            }
        };
    }
}
