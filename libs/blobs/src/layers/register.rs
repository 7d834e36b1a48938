//! The values that layers have written to one property of an entry.

/// Returns whether the copy of the first layer started with the changes of the second one.
pub(super) type Follows<'a> = &'a dyn Fn(usize, usize) -> bool;

/// The values that no later layer has replaced, each with the index of its layer. There are several
/// if independent layers have written the property. They are sorted by their layers.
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

    pub fn layers(&self) -> impl Iterator<Item = usize> {
        self.0.iter().map(|(layer, _)| *layer)
    }

    pub fn len(&self) -> usize {
        self.0.len()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}
