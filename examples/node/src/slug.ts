/** Converts a title to a part of a URL: lowercase words without accents, separated by hyphens. */
export function toSlug(title: string): string {
  const withoutAccents = title.normalize("NFD").replace(/\p{Mark}/gu, "");
  const words = withoutAccents.toLowerCase().match(/[a-z0-9]+/g) ?? [];
  return words.join("-");
}
