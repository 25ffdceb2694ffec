//! The binary forms of all values of this crate are those in `forms.txt`.
//!
//! The values contain literal numbers, because a changed constant may change a form, too. Within a
//! value, no two fields have the same bytes, so that another order of the fields is noticed.

mod commands;
mod errors;
#[path = "../../../core/tests/stored_forms/fixture.rs"]
mod fixture;
mod ownership;
mod roles;
mod state;

use self::fixture::Forms;

#[test]
fn binary_forms_are_unchanged() {
    let mut forms = Forms::default();
    commands::add(&mut forms);
    errors::add(&mut forms);
    state::add(&mut forms);
    roles::add(&mut forms);
    ownership::add(&mut forms);
    forms.compare();
}
