//! Replaces `#[test]` in the test programs of `integration`, so that the harness sees each test
//! end.
//!
//! A cluster looks for open problems when it is dropped. It cannot fail the test there, because a
//! panic would hide the error that the test may be returning. `integration::run_test` knows both.

use proc_macro::{Delimiter, Group, TokenStream, TokenTree};

/// Declares a test whose body runs in `integration::run_test`.
#[proc_macro_attribute]
pub fn test(_arguments: TokenStream, function: TokenStream) -> TokenStream {
    let mut signature: Vec<TokenTree> = function.into_iter().collect();
    let Some(TokenTree::Group(body)) = signature.pop() else {
        return code(r#"compile_error!("a test must be a function");"#);
    };
    let tier = if signature.iter().any(is_ignore_attribute) { "Soak" } else { "Gate" };

    let mut arguments = code(&format!("::integration::Tier::{tier}, ||"));
    arguments.extend([TokenTree::Group(body.clone())]);
    let mut call = code("::integration::run_test");
    call.extend([TokenTree::Group(Group::new(Delimiter::Parenthesis, arguments))]);

    // Lints measure the function by the span of its body.
    let mut wrapped_body = Group::new(Delimiter::Brace, call);
    wrapped_body.set_span(body.span());

    let mut test = code("#[::core::prelude::v1::test]");
    test.extend(signature);
    test.extend([TokenTree::Group(wrapped_body)]);
    test
}

fn is_ignore_attribute(token: &TokenTree) -> bool {
    let TokenTree::Group(group) = token else {
        return false;
    };
    let name = group.stream().into_iter().next();
    group.delimiter() == Delimiter::Bracket && name.is_some_and(|name| name.to_string() == "ignore")
}

fn code(text: &str) -> TokenStream {
    text.parse().expect("the text is valid Rust")
}
