//! The values that layers have written to one property of an entry.

/// Returns whether the copy of the first layer started with the changes of the second one.
pub(super) type Follows<'a> = &'a dyn Fn(usize, usize) -> bool;

/// The values that no later layer has replaced, each with the index of its layer. There are several
/// if independent layers have written the property.
#[derive(Debug)]
pub(super) struct Register<T>(Vec<(usize, T)>);

impl<T> Default for Register<T> {
    fn default() -> Register<T> {
        Register(Vec::new())
    }
}

impl<T> Register<T> {
    /// Replaces the values that `layer` has seen.
    pub fn write(&mut self, layer: usize, value: T, follows: Follows<'_>) {
        self.clear(layer, follows);
        // Most properties have one value, and a vector would reserve room for four.
        self.0.reserve_exact(usize::from(self.0.is_empty()));
        self.0.push((layer, value));
    }

    /// Removes the values that `layer` has seen.
    pub fn clear(&mut self, layer: usize, follows: Follows<'_>) {
        self.0.retain(|(earlier, _)| !follows(layer, *earlier));
    }

    pub fn iter(&self) -> impl Iterator<Item = (usize, &T)> {
        self.0.iter().map(|(layer, value)| (*layer, value))
    }

    pub fn iter_mut(&mut self) -> impl Iterator<Item = (usize, &mut T)> {
        self.0.iter_mut().map(|(layer, value)| (*layer, value))
    }

    /// Removes all values but the last one. Returns a layer that disagrees, and the last layer.
    pub fn keep_last(&mut self) -> Option<[usize; 2]>
    where
        T: PartialEq,
    {
        let (last, value) = self.0.pop()?;
        let other = self.0.drain(..).find(|(_, other)| *other != value);
        self.0.push((last, value));
        other.map(|(other, _)| [other, last])
    }

    /// Returns the value on which all layers agree, or two layers that disagree.
    pub fn resolve(self) -> Result<Option<T>, [usize; 2]>
    where
        T: PartialEq,
    {
        let mut values = self.0.into_iter();
        let Some((layer, first)) = values.next() else { return Ok(None) };
        match values.find(|(_, other)| *other != first) {
            Some((other, _)) => Err([layer, other]),
            None => Ok(Some(first)),
        }
    }
}
