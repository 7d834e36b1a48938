//! Finds the constants of Rust files, and evaluates them.

use std::collections::BTreeMap;
use std::path::Path;

use syn::visit::{self, Visit};
use syn::{BinOp, Expr, FnArg, ImplItem, Lit, Member, Pat, Stmt, Type};

use crate::Error;
use crate::format::{DAY, HOUR, MILLISECOND, MINUTE, SECOND};

/// Maximum number of definitions that refer to each other. It ends cycles.
const MAX_DEPTH: usize = 32;

/// A constant, or a function whose body is one expression.
struct Definition {
    /// The name, or `Type::name` in an `impl` block.
    name: String,
    parameters: Vec<String>,
    value: Expr,
}

impl Definition {
    /// Returns whether `name` refers to this definition. It can omit the type of a constant.
    fn has_name(&self, name: &str) -> bool {
        self.name == name || self.name.rsplit("::").next() == Some(name)
    }
}

/// A source file without its unit tests.
#[derive(Default)]
struct SourceFile {
    /// The code without comments and white space.
    code: String,
    definitions: Vec<Definition>,
}

impl SourceFile {
    fn parse(text: &str) -> Result<SourceFile, Error> {
        let text = text.split("#[cfg(test)]\nmod tests {").next().unwrap_or(text);
        let lines = text.lines().filter(|line| !line.trim_start().starts_with("//"));
        let code = lines.flat_map(str::split_whitespace).collect();
        let mut file = SourceFile { code, definitions: Vec::new() };
        file.visit_file(&syn::parse_file(text)?);
        Ok(file)
    }

    fn add_constant(&mut self, name: String, value: &Expr) {
        self.definitions.push(Definition { name, parameters: Vec::new(), value: value.clone() });
    }

    fn add_function(&mut self, prefix: &str, signature: &syn::Signature, body: &syn::Block) {
        let [Stmt::Expr(value, None)] = &body.stmts[..] else { return };
        let parameters = signature.inputs.iter().filter_map(|input| match input {
            FnArg::Typed(typed) => match &*typed.pat {
                Pat::Ident(pattern) => Some(pattern.ident.to_string()),
                _ => Some(String::new()),
            },
            FnArg::Receiver(_) => None,
        });
        self.definitions.push(Definition {
            name: format!("{prefix}{}", signature.ident),
            parameters: parameters.collect(),
            value: value.clone(),
        });
    }
}

impl Visit<'_> for SourceFile {
    fn visit_item_const(&mut self, item: &syn::ItemConst) {
        self.add_constant(item.ident.to_string(), &item.expr);
    }

    fn visit_trait_item_const(&mut self, item: &syn::TraitItemConst) {
        if let Some((_, value)) = &item.default {
            self.add_constant(item.ident.to_string(), value);
        }
    }

    fn visit_item_fn(&mut self, item: &syn::ItemFn) {
        self.add_function("", &item.sig, &item.block);
        visit::visit_item_fn(self, item);
    }

    fn visit_item_impl(&mut self, block: &syn::ItemImpl) {
        if let Type::Path(owner) = &*block.self_ty {
            let prefix = format!("{}::", format_path(&owner.path));
            for item in &block.items {
                match item {
                    ImplItem::Const(item) => {
                        self.add_constant(format!("{prefix}{}", item.ident), &item.expr);
                    }
                    ImplItem::Fn(item) => self.add_function(&prefix, &item.sig, &item.block),
                    _ => {}
                }
            }
        }
        visit::visit_item_impl(self, block);
    }
}

/// Returns a path without its modules, such as `MAX_SIZE` or `Duration::from_secs`.
fn format_path(path: &syn::Path) -> String {
    let names: Vec<String> = path.segments.iter().map(|part| part.ident.to_string()).collect();
    let first_type = names.iter().position(|name| name.starts_with(char::is_uppercase));
    names[first_type.unwrap_or(names.len().saturating_sub(1))..].join("::")
}

/// Parses each source file only once.
pub struct Sources<'a> {
    root: &'a Path,
    files: BTreeMap<String, SourceFile>,
}

impl<'a> Sources<'a> {
    pub fn new(root: &'a Path) -> Sources<'a> {
        Sources { root, files: BTreeMap::new() }
    }

    /// Returns the definitions in these files, whose paths are separated by spaces.
    pub fn load(&mut self, paths: &str) -> Result<Scope<'_>, Error> {
        for path in paths.split(' ') {
            if !self.files.contains_key(path) {
                let text = std::fs::read_to_string(self.root.join(path))
                    .map_err(|error| Error::Read(path.to_owned(), error))?;
                self.files.insert(path.to_owned(), SourceFile::parse(&text)?);
            }
        }
        let files = paths.split(' ').filter_map(|path| self.files.get(path)).collect();
        Ok(Scope { files, arguments: BTreeMap::new(), depth: 0 })
    }
}

/// The names to which an expression can refer.
pub struct Scope<'a> {
    files: Vec<&'a SourceFile>,
    /// The arguments of the function whose body is evaluated.
    arguments: BTreeMap<&'a str, u64>,
    depth: usize,
}

impl<'a> Scope<'a> {
    /// Returns the value of an expression. A `Duration` results in microseconds.
    pub fn evaluate(&self, expression: &Expr) -> Result<u64, Error> {
        self.evaluate_field(expression, &[])
    }

    /// Evaluates only one field of an expression, because others may not be numbers. `fields` is
    /// its path, and is empty for the whole expression.
    fn evaluate_field(&self, expression: &Expr, fields: &[String]) -> Result<u64, Error> {
        match (expression, fields) {
            (Expr::Paren(inner), _) => self.evaluate_field(&inner.expr, fields),
            (Expr::Path(path), _) => self.evaluate_name(&format_path(&path.path), &[], fields),
            (Expr::Call(call), _) => {
                let Expr::Path(path) = &*call.func else { return Err(Error::Unsupported) };
                let arguments: Vec<&Expr> = call.args.iter().collect();
                self.evaluate_name(&format_path(&path.path), &arguments, fields)
            }
            (Expr::MethodCall(call), _)
                if call.method == "with_advice" || call.method == "as_usize" =>
            {
                self.evaluate_field(&call.receiver, fields)
            }
            (Expr::Field(access), _) => {
                let path = [&[format_member(&access.member)], fields].concat();
                self.evaluate_field(&access.base, &path)
            }
            (_, [field, rest @ ..]) => {
                let value = find_field(expression, field).ok_or(Error::Unsupported)?;
                self.evaluate_field(value, rest)
            }
            (Expr::Cast(cast), []) => self.evaluate(&cast.expr),
            (Expr::Lit(literal), []) => match &literal.lit {
                Lit::Int(number) => Ok(number.base10_parse()?),
                Lit::Str(code) => self.find_number(&code.value()),
                _ => Err(Error::Unsupported),
            },
            (Expr::Binary(binary), []) => {
                calculate(self.evaluate(&binary.left)?, binary.op, self.evaluate(&binary.right)?)
            }
            _ => Err(Error::Unsupported),
        }
    }

    /// Evaluates a constant, or a call.
    fn evaluate_name(
        &self,
        name: &str,
        arguments: &[&Expr],
        fields: &[String],
    ) -> Result<u64, Error> {
        let definitions = self.files.iter().copied().flat_map(|file| &file.definitions);
        let found: Vec<&'a Definition> = definitions.filter(|found| found.has_name(name)).collect();
        match found[..] {
            [] => self.evaluate_builtin(name, arguments, fields),
            [_] if self.depth == MAX_DEPTH => Err(Error::Unsupported),
            [definition] => {
                let pairs = definition.parameters.iter().zip(arguments);
                let values = pairs.map(|(name, value)| Ok((name.as_str(), self.evaluate(value)?)));
                let arguments = values.collect::<Result<_, Error>>()?;
                let scope = Scope { files: self.files.clone(), arguments, depth: self.depth + 1 };
                scope.evaluate_field(&definition.value, fields)
            }
            _ => Err(Error::NotUnique(name.to_owned(), found.len())),
        }
    }

    /// Evaluates a name that the files do not define.
    fn evaluate_builtin(
        &self,
        name: &str,
        arguments: &[&Expr],
        fields: &[String],
    ) -> Result<u64, Error> {
        let missing = || Error::NotUnique(name.to_owned(), 0);
        match (name, arguments, fields) {
            ("Limit::bytes" | "Limit::count", [_, value, ..], _) => self.evaluate(value),
            (_, [], []) => self.arguments.get(name).copied().or(unit(name)).ok_or_else(missing),
            (_, [value], []) => {
                let unit = unit(name).ok_or_else(missing)?;
                self.evaluate(value)?.checked_mul(unit).ok_or(Error::Overflow)
            }
            // The constructor of a tuple struct, such as `Size(5)`.
            (_, [value], [field]) if field == "0" && name.starts_with(char::is_uppercase) => {
                self.evaluate(value)
            }
            _ => Err(missing()),
        }
    }

    /// Returns the number that the files have in place of the last `_` of a piece of code.
    fn find_number(&self, code: &str) -> Result<u64, Error> {
        let pattern: String = code.split_whitespace().collect();
        let (before, after) = pattern.rsplit_once('_').ok_or(Error::Unsupported)?;
        let rests = self.files.iter().flat_map(|file| {
            file.code.match_indices(before).map(|(start, _)| &file.code[start + before.len()..])
        });
        let numbers = rests.filter_map(|rest| {
            let (digits, rest) =
                rest.split_at(rest.find(|c: char| !c.is_ascii_digit() && c != '_')?);
            digits.replace('_', "").parse().ok().filter(|_| rest.starts_with(after))
        });
        match numbers.collect::<Vec<u64>>()[..] {
            [number] => Ok(number),
            ref numbers => Err(Error::NotUnique(code.to_owned(), numbers.len())),
        }
    }
}

fn unit(name: &str) -> Option<u64> {
    Some(match name {
        "MB" => 1_000_000,
        "MIB" => 1 << 20,
        "Duration::from_micros" => 1,
        "MILLISECOND" | "Duration::from_millis" => MILLISECOND,
        "SECOND" | "Duration::from_secs" => SECOND,
        "MINUTE" | "Duration::from_mins" => MINUTE,
        "Duration::from_hours" => HOUR,
        "DAY" => DAY,
        _ => return None,
    })
}

fn format_member(member: &Member) -> String {
    match member {
        Member::Named(name) => name.to_string(),
        Member::Unnamed(position) => position.index.to_string(),
    }
}

/// Returns a part of a struct, tuple, array or range. An array has the additional field `last`.
fn find_field<'e>(value: &'e Expr, field: &str) -> Option<&'e Expr> {
    match (value, field) {
        (Expr::Struct(value), _) => {
            let found = value.fields.iter().find(|found| format_member(&found.member) == field);
            found.map(|found| &found.expr)
        }
        (Expr::Tuple(tuple), _) => tuple.elems.iter().nth(field.parse().ok()?),
        (Expr::Array(array), "last") => array.elems.last(),
        (Expr::Range(range), "start") => range.start.as_deref(),
        (Expr::Range(range), "end") => range.end.as_deref(),
        _ => None,
    }
}

fn calculate(left: u64, operator: BinOp, right: u64) -> Result<u64, Error> {
    let power = || u32::try_from(right).ok().and_then(|bits| 1_u64.checked_shl(bits));
    let result = match operator {
        BinOp::Add(_) => left.checked_add(right),
        BinOp::Sub(_) => left.checked_sub(right),
        BinOp::Mul(_) => left.checked_mul(right),
        BinOp::Div(_) => left.checked_div(right),
        BinOp::Shl(_) => power().and_then(|power| left.checked_mul(power)),
        BinOp::Shr(_) => power().map(|power| left / power),
        _ => return Err(Error::Unsupported),
    };
    result.ok_or(Error::Overflow)
}
