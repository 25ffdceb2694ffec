//! The derive macros of `carillon-codec`, whose documentation describes the binary form.
//!
//! A struct is a varint of *flags*, followed by its fields in order. Each `bool`, `Option` and
//! `#[codec(default)]` field has one flag, and takes no further bytes if that flag is unset. An
//! enum is a *tag* of one byte, followed by the fields of its variant in the same form. For
//! example, `{ a: 5_u64, b: true, c: None }` is the bytes `01 05`.
//!
//! These bytes are on disk and pass between releases, so the generated form must never change.
//! `write_fields` and `read_fields` must mirror each other.
//!
//! The first flag is the lowest bit, and a struct can have 63. A struct without flagged fields has
//! no varint at all, so its first flagged field changes its form. A reader rejects an unknown flag.

use proc_macro2::{Ident, TokenStream};
use quote::{format_ident, quote};
use syn::{
    Attribute, Data, DeriveInput, Error, Expr, Fields, Generics, Member, Path, Type,
    TypeParamBound, Variant, parse_quote,
};

/// Derives `Encode` for a struct or an enum.
#[proc_macro_derive(Encode, attributes(codec))]
pub fn derive_encode(input: proc_macro::TokenStream) -> proc_macro::TokenStream {
    expand(input, encode)
}

/// Derives `Decode` for a struct or an enum.
#[proc_macro_derive(Decode, attributes(codec))]
pub fn derive_decode(input: proc_macro::TokenStream) -> proc_macro::TokenStream {
    expand(input, decode)
}

fn expand(
    input: proc_macro::TokenStream,
    derive: fn(&DeriveInput) -> syn::Result<TokenStream>,
) -> proc_macro::TokenStream {
    let derived = syn::parse::<DeriveInput>(input).and_then(|input| derive(&input));
    derived.unwrap_or_else(Error::into_compile_error).into()
}

/// The arguments of `#[codec(…)]` on a type, a variant or a field.
#[derive(Default)]
struct Arguments {
    tag: Option<Expr>,
    /// On a type: a function that validates each decoded value.
    check: Option<Path>,
    /// On a field: the default value is written only as a flag.
    default: bool,
}

impl Arguments {
    fn of(attributes: &[Attribute]) -> syn::Result<Arguments> {
        let mut arguments = Arguments::default();
        for attribute in attributes {
            if !attribute.path().is_ident("codec") {
                continue;
            }
            attribute.parse_nested_meta(|meta| {
                if meta.path.is_ident("tag") {
                    arguments.tag = Some(meta.value()?.parse()?);
                } else if meta.path.is_ident("check") {
                    arguments.check = Some(meta.value()?.parse()?);
                } else if meta.path.is_ident("default") {
                    arguments.default = true;
                } else {
                    return Err(meta.error("unknown argument; use `tag`, `check` or `default`"));
                }
                Ok(())
            })?;
        }
        Ok(arguments)
    }
}

/// The tag of a variant: `#[codec(tag = 1)]`, or its discriminant. The position is no fallback,
/// because reordering the variants would then change stored data.
fn tag_of(variant: &Variant) -> syn::Result<Expr> {
    let discriminant = variant
        .discriminant
        .as_ref()
        .map(|(_, value)| value.clone());
    let tag = Arguments::of(&variant.attrs)?.tag.or(discriminant);
    let missing =
        || Error::new_spanned(&variant.ident, "add `#[codec(tag = …)]` with a new number");
    tag.ok_or_else(missing)
}

/// How a field is encoded.
enum Form {
    /// The value.
    Plain,
    /// A flag.
    Bool,
    /// A flag, and the inner value if there is one.
    Option,
    /// A flag, and the value unless it is the default one.
    Default,
}

/// A field of a struct or a variant, with the names of its value and its flag in the derived code.
struct Field {
    member: Member,
    value: Ident,
    flag: Ident,
    form: Form,
}

fn fields_of(fields: &Fields) -> syn::Result<Vec<Field>> {
    let numbered = fields.iter().zip(fields.members()).enumerate();
    let field = |(number, (field, member)): (usize, (&syn::Field, Member))| -> syn::Result<Field> {
        Ok(Field {
            member,
            value: format_ident!("value_{}", number),
            flag: format_ident!("flag_{}", number),
            form: if Arguments::of(&field.attrs)?.default {
                Form::Default
            } else if is_named(&field.ty, "bool") {
                Form::Bool
            } else if is_named(&field.ty, "Option") {
                Form::Option
            } else {
                Form::Plain
            },
        })
    };
    numbered.map(field).collect()
}

/// Whether a type is written with this name. A macro cannot resolve types, so an alias of `bool` or
/// `Option` gets no flag, and has another form.
fn is_named(ty: &Type, name: &str) -> bool {
    let last = match ty {
        Type::Path(ty) => ty.path.segments.last(),
        _ => None,
    };
    last.is_some_and(|last| last.ident == name)
}

/// The names of the flags, in order.
fn flags_of(fields: &[Field]) -> Vec<&Ident> {
    let flagged = fields
        .iter()
        .filter(|field| !matches!(field.form, Form::Plain));
    flagged.map(|field| &field.flag).collect()
}

/// The pattern that binds the fields to the names of their values. Braces also match tuple and unit
/// variants, as in `Variant { 0: value_0 }`.
fn pattern_of(fields: &[Field]) -> TokenStream {
    let members = fields.iter().map(|field| &field.member);
    let values = fields.iter().map(|field| &field.value);
    quote!({ #(#members: #values),* })
}

/// The statements that write the flags and then the values. `pattern_of` must have bound the
/// fields.
fn write_fields(fields: &[Field]) -> TokenStream {
    let set_flags = fields.iter().map(|field| {
        let (value, flag) = (&field.value, &field.flag);
        match field.form {
            Form::Plain => quote!(),
            Form::Bool => quote!(let #flag = *#value;),
            Form::Option => quote!(let #flag = #value.is_some();),
            Form::Default => quote!(let #flag = !::carillon_codec::is_default(#value);),
        }
    });
    let flags = flags_of(fields);
    let write_flags = if flags.is_empty() {
        quote!()
    } else {
        quote!(::carillon_codec::put_flags(out, [#(#flags),*]);)
    };
    let write_values = fields.iter().map(|field| {
        let (value, flag) = (&field.value, &field.flag);
        let write = quote!(::carillon_codec::Encode::write(#value, out););
        match field.form {
            Form::Plain => write,
            Form::Bool => quote!(),
            Form::Option => quote! {
                if let ::core::option::Option::Some(#value) = #value { #write }
            },
            Form::Default => quote!(if #flag { #write }),
        }
    });
    quote!(#(#set_flags)* #write_flags #(#write_values)*)
}

/// The expression that reads a struct or a variant: `name` with its fields.
fn read_fields(name: &TokenStream, fields: &[Field]) -> TokenStream {
    let flags = flags_of(fields);
    let count = flags.len();
    let read_flags = if flags.is_empty() {
        quote!()
    } else {
        quote!(let [#(#flags),*] = reader.flags::<#count>()?;)
    };
    let members = fields.iter().map(|field| &field.member);
    let values = fields.iter().map(|field| {
        let flag = &field.flag;
        let read = quote!(::carillon_codec::Decode::read(reader)?);
        match field.form {
            Form::Plain => read,
            Form::Bool => quote!(#flag),
            Form::Option => quote! {
                if #flag {
                    ::core::option::Option::Some(#read)
                } else {
                    ::core::option::Option::None
                }
            },
            Form::Default => quote! {
                if #flag { #read } else { ::core::default::Default::default() }
            },
        }
    });

    // Rust evaluates the fields of a literal in the written order, which is the stored order.
    quote!({ #read_flags #name { #(#members: #values),* } })
}

/// The generics of a type, with this bound on each type parameter.
fn bounded(input: &DeriveInput, bound: &TypeParamBound) -> Generics {
    let mut generics = input.generics.clone();
    for parameter in generics.type_params_mut() {
        parameter.bounds.push(bound.clone());
    }
    generics
}

/// Generates the implementation of `Encode`.
fn encode(input: &DeriveInput) -> syn::Result<TokenStream> {
    let name = &input.ident;
    let (inline, write) = match &input.data {
        Data::Struct(data) => {
            let fields = fields_of(&data.fields)?;
            let (pattern, write) = (pattern_of(&fields), write_fields(&fields));
            (quote!(#[inline]), quote!(let Self #pattern = self; #write))
        }
        Data::Enum(data) => {
            let mut arms = Vec::new();
            for variant in &data.variants {
                let (name, tag) = (&variant.ident, tag_of(variant)?);
                let fields = fields_of(&variant.fields)?;
                let (pattern, write) = (pattern_of(&fields), write_fields(&fields));
                arms.push(
                    quote!(Self::#name #pattern => { out.extend_from_slice(&[#tag]); #write }),
                );
            }
            (quote!(), quote!(match self { #(#arms)* }))
        }
        Data::Union(_) => return Err(Error::new_spanned(name, "a union has no binary form")),
    };

    let generics = bounded(input, &parse_quote!(::carillon_codec::Encode));
    let (impl_generics, generics, bounds) = generics.split_for_impl();
    Ok(quote! {
        impl #impl_generics ::carillon_codec::Encode for #name #generics #bounds {
            #inline
            fn write(&self, out: &mut ::carillon_codec::BytesMut) {
                #write
            }
        }
    })
}

/// Generates the implementation of `Decode`.
fn decode(input: &DeriveInput) -> syn::Result<TokenStream> {
    let name = &input.ident;
    let Arguments { tag, check, .. } = Arguments::of(&input.attrs)?;
    if let Some(tag) = tag {
        let message = "a type has no tag, only its variants";
        return Err(Error::new_spanned(tag, message));
    }

    let mut tags = Vec::new();
    let (inline, read) = match &input.data {
        Data::Struct(data) => {
            let read = read_fields(&quote!(Self), &fields_of(&data.fields)?);
            (quote!(#[inline]), read)
        }
        Data::Enum(data) => {
            let mut arms = Vec::new();
            for variant in &data.variants {
                let (name, tag) = (&variant.ident, tag_of(variant)?);
                let read = read_fields(&quote!(Self::#name), &fields_of(&variant.fields)?);
                arms.push(quote!(#tag => #read));
                tags.push(tag);
            }
            let unknown = format!("unknown variant of {name}");
            let fail = quote!(return ::core::result::Result::Err(reader.corrupt(#unknown)));
            (
                quote!(),
                quote!(match reader.u8()? { #(#arms,)* _ => #fail }),
            )
        }
        Data::Union(_) => return Err(Error::new_spanned(name, "a union has no binary form")),
    };

    let check = check.map(|check| {
        quote! {
            if let ::core::result::Result::Err(why) = #check(&value) {
                return ::core::result::Result::Err(reader.corrupt(why));
            }
        }
    });
    let generics = bounded(input, &parse_quote!(::carillon_codec::Decode));
    let (impl_generics, generics, bounds) = generics.split_for_impl();

    // Two variants with the same tag fail at compile time.
    let check_tags = if tags.is_empty() {
        quote!()
    } else {
        quote!(const _: () = ::carillon_codec::check_tags(&[#(#tags),*]);)
    };

    Ok(quote! {
        #check_tags

        impl #impl_generics ::carillon_codec::Decode for #name #generics #bounds {
            #inline
            fn read(
                reader: &mut ::carillon_codec::Reader<'_>,
            ) -> ::core::result::Result<Self, ::carillon_codec::DecodeError> {
                let value = #read;
                #check
                ::core::result::Result::Ok(value)
            }
        }
    })
}
