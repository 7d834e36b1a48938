//! The documents of a submission, with an index by kind and name.

use std::collections::HashMap;

use super::Document;

/// All valid documents of the loaded files. They can be found by their kind and name.
#[derive(Clone, Debug, Default)]
pub struct Bundle {
    /// The documents, in the order of the files.
    pub documents: Vec<Document>,
    by_name: HashMap<(&'static str, String), usize>,
}

impl Bundle {
    /// Adds a document. If one with the same kind and name already exists, the error contains both
    /// documents. Objects that use `generateName` never conflict.
    pub fn insert(&mut self, document: Document) -> Result<(), (Box<Document>, &Document)> {
        let kind = document.object.kind();
        let name = document.name().to_owned();
        if !name.is_empty() {
            if let Some(&at) = self.by_name.get(&(kind, name.clone())) {
                return Err((Box::new(document), &self.documents[at]));
            }
            self.by_name.insert((kind, name), self.documents.len());
        }
        self.documents.push(document);
        Ok(())
    }

    /// Returns the document with this kind, such as `Task`, and this name.
    pub fn find(&self, kind: &str, name: &str) -> Option<&Document> {
        let kind = crate::object::KINDS.iter().find(|known| **known == kind)?;
        let at = self.by_name.get(&(*kind, name.to_owned()))?;
        self.documents.get(*at)
    }

    /// Returns all documents with this kind, such as `Task`, in the order of the files.
    pub fn of_kind<'a>(&'a self, kind: &'a str) -> impl Iterator<Item = &'a Document> + 'a {
        self.documents.iter().filter(move |document| document.object.kind() == kind)
    }
}

impl Document {
    /// Returns the name of the object from `metadata.name`, or an empty string if it has none.
    pub fn name(&self) -> &str {
        match self.object.metadata() {
            Some(metadata) => &metadata.name,
            None => {
                let metadata = self.root.get("metadata");
                let name = metadata.and_then(|metadata| metadata.get("name"));
                name.and_then(|name| name.as_str()).unwrap_or_default()
            }
        }
    }
}
