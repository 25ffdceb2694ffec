/** The forms of a text by a language's plural categories. `#` stands for the number. */
export type PluralForms = Partial<Record<Intl.LDMLPluralRule, string>> & { other: string };

/** Returns a function that picks the form for a number by the rules of a language. */
export function plural(locale: string) {
  const rules = new Intl.PluralRules(locale);
  return (n: number, forms: PluralForms) =>
    (forms[rules.select(n)] ?? forms.other).replace("#", n.toLocaleString(locale));
}
