//! Finds the functions of the runtime that a module can call. The others served only its build.

use std::collections::HashSet;

use wasmparser::{ElementItems, ExternalKind, Operator, Parser, Payload, Result, TypeRef};

/// Whether each function with a body is reached from a table, or from an export that is kept.
pub(super) fn functions(wasm: &[u8], is_kept: impl Fn(&str) -> bool) -> Result<Vec<bool>> {
    let (mut imported, mut bodies, mut waiting) = (0, Vec::new(), Vec::new());
    for payload in Parser::new(0).parse_all(wasm) {
        match payload? {
            Payload::ImportSection(imports) => {
                for import in imports.into_imports() {
                    imported += u32::from(matches!(import?.ty, TypeRef::Func(_)));
                }
            }
            Payload::ExportSection(exports) => {
                for export in exports {
                    let export = export?;
                    if export.kind == ExternalKind::Func && is_kept(export.name) {
                        waiting.push(export.index);
                    }
                }
            }
            Payload::ElementSection(elements) => {
                for element in elements {
                    // The linker writes no other kind.
                    if let ElementItems::Functions(all) = element?.items {
                        waiting.extend(all.into_iter().collect::<Result<Vec<_>>>()?);
                    }
                }
            }
            Payload::StartSection { func, .. } => waiting.push(func),
            Payload::CodeSectionEntry(body) => bodies.push(body),
            _ => {}
        }
    }

    let mut reached = HashSet::new();
    while let Some(function) = waiting.pop() {
        let body = function.checked_sub(imported).and_then(|at| bodies.get(at as usize));
        let Some(body) = body.filter(|_| reached.insert(function)) else { continue };
        for operator in body.get_operators_reader()? {
            if let Operator::Call { function_index }
            | Operator::ReturnCall { function_index }
            | Operator::RefFunc { function_index } = operator?
            {
                waiting.push(function_index);
            }
        }
    }
    Ok((imported..).take(bodies.len()).map(|it| reached.contains(&it)).collect())
}
