// All emoji with a search. The picker loads this file with `import()`. The data is in the app's own bundle.
import { EmojiPicker, type EmojiData, type EmojiPickerListComponents } from "frimousse";
import { useEffect, useState } from "react";
import { useEnvironment } from "./context.tsx";
import type { EmojiPickerProps } from "./emoji.tsx";
import { isTouchScreen, useKept } from "./hooks.ts";

/** As in the styles. */
const COLUMNS = 8;
/** Many devices show newer emoji as boxes. */
const EMOJI_VERSION_MAX = 15;
/**
 * The numbers of the data's groups, in the order of `texts.emojiGroups`. Group 2 has only parts of emoji,
 * such as skin tones.
 */
const GROUPS = [0, 1, 3, 4, 5, 6, 7, 8, 9];
/** The data counts these from 1. */
const TONES = ["light", "medium-light", "medium", "medium-dark", "dark"] as const;
const HANDS = ["✋", "✋🏻", "✋🏼", "✋🏽", "✋🏾", "✋🏿"];
const byTone = (value: (tone: number) => string) =>
  Object.fromEntries(TONES.map((name, index) => [name, value(index + 1)])) as EmojiData["skinTones"];

const fromOne = (index: number | undefined) => (index === undefined ? undefined : index + 1);
/** The library counts rows and columns from 0, and ARIA from 1. */
const GRID: Partial<EmojiPickerListComponents> = {
  Row: props => <div {...props} aria-rowindex={fromOne(props["aria-rowindex"])} />,
  Emoji: ({ emoji, ...props }) => (
    <button type="button" {...props} aria-colindex={fromOne(props["aria-colindex"])}>
      {emoji.emoji}
    </button>
  ),
};

interface Entry {
  emoji: string;
  annotation: string;
  tags?: string[];
  group: number;
  version: number;
  /** An emoji with two people also has pairs of tones. */
  skins?: { emoji: string; tone: number | number[] }[];
}

/** The English names are always found. The data has no Arabic ones. */
async function loadEmoji(isChinese: boolean): Promise<EmojiData["emojis"]> {
  const [english, local]: ({ default: Entry[] } | undefined)[] = await Promise.all([
    import("emoji-picker-element-data/en/cldr-native/data.json"),
    isChinese ? import("emoji-picker-element-data/zh/cldr-native/data.json") : undefined,
  ]);
  const translations = new Map(local?.default.map(entry => [entry.emoji, entry]));
  return english!.default
    .filter(({ version, group }) => version <= EMOJI_VERSION_MAX && GROUPS.includes(group))
    .map(({ emoji, annotation, tags = [], group, version, skins }) => {
      const translated = translations.get(emoji);
      return {
        // Keyboards omit this needless selector, and equal reactions must be equal strings.
        emoji: emoji.replace(/(?<=\p{Emoji_Presentation})\ufe0f/gu, ""),
        label: translated?.annotation ?? annotation,
        tags: translated ? [annotation, ...tags, ...(translated.tags ?? [])] : tags,
        category: group,
        version,
        skins: skins && byTone(tone => skins.find(skin => skin.tone === tone)?.emoji ?? emoji),
      };
    });
}

export function EmojiSearch({ onPick }: EmojiPickerProps) {
  const { texts } = useEnvironment();
  const [emojis, setEmojis] = useState<EmojiData["emojis"] | Error>();
  // 0 is the default yellow, and 1 to 5 are `TONES`. The choice lasts until the page closes.
  const [tone = 0, setTone] = useKept<number>("skin tone");
  const isChinese = texts.locale?.startsWith("zh") ?? false;
  // A failed import stores its error in `emojis`, which shows the text for being offline.
  useEffect(() => void loadEmoji(isChinese).then(setEmojis, setEmojis), [isChinese]);
  if (!Array.isArray(emojis))
    return <p className="carillon-empty">{emojis ? texts.offline : texts.loading}</p>;

  // `index` is the group's number in the data, which each emoji has as its `category`.
  const categories = GROUPS.map((index, place) => ({ index, label: texts.emojiGroups[place] ?? "" }));
  // The library requires names for the tones. Only its own selector shows them, and the button below replaces
  // it.
  const skinTones = byTone(() => "");

  return (
    <EmojiPicker.Root
      columns={COLUMNS}
      skinTone={TONES[tone - 1] ?? "none"}
      resolveEmojiData={locale => ({ locale, emojis, categories, skinTones })}
      onEmojiSelect={({ emoji }) => onPick(emoji)}
    >
      <div className="carillon-emoji-search">
        <EmojiPicker.Search
          placeholder={texts.searchEmoji}
          aria-label={texts.searchEmoji}
          autoFocus={!isTouchScreen()}
        />
        <button
          type="button"
          aria-label={`${texts.skinTone} ${HANDS[tone]}`}
          title={texts.skinTone}
          onClick={() => setTone((tone + 1) % HANDS.length)}
        >
          {HANDS[tone]}
        </button>
      </div>
      {/* The library's arrow keys move from left to right. */}
      <EmojiPicker.Viewport dir="ltr" tabIndex={0}>
        <EmojiPicker.Empty className="carillon-empty">{texts.noEmoji}</EmojiPicker.Empty>
        <EmojiPicker.List components={GRID} aria-label={texts.emoji} />
      </EmojiPicker.Viewport>
    </EmojiPicker.Root>
  );
}
