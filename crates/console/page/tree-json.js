// Lays out JSON by its tokens. Values are never parsed and written again, so long numbers, escapes and duplicate keys survive.

const TOKEN = /"[^"\\]*(?:\\.[^"\\]*)*"|[[\]{},:]|[^\s"[\]{},:]+/g;
/** Deeper levels are not indented further, so that the layout's size stays proportional to the text's. */
const DEPTH_MAX = 32;

/**
 * Returns why a text is not valid JSON, or null if it is.
 * @param {string} text
 */
export function jsonError(text) {
  try {
    JSON.parse(text);
    return null;
  } catch (error) {
    return error instanceof Error ? error.message : String(error);
  }
}

/**
 * Returns whether a text is a JSON object or array.
 * @param {string} text
 */
export const isJson = (text) => /^\s*[[{]/.test(text) && jsonError(text) === null;

/** @param {string} json */
const tokensOf = (json) => json.match(TOKEN) ?? [];

/**
 * Returns the pieces of indented JSON, each with its kind: `key`, `string`, `literal`, or an empty string for punctuation and space.
 * @param {string} json
 * @returns {[string, string][]}
 */
export function pieces(json) {
  let depth = 0;
  const line = () => `\n${"  ".repeat(Math.min(depth, DEPTH_MAX))}`;
  return tokensOf(json).map((token, index, tokens) => {
    const [before, after] = [tokens[index - 1], tokens[index + 1]];
    if (token === "[" || token === "{") {
      depth += 1;
      return [after === "]" || after === "}" ? token : token + line(), ""];
    }
    if (token === "]" || token === "}") {
      depth -= 1;
      return [before === "[" || before === "{" ? token : line() + token, ""];
    }
    if (token === ",") return [`,${line()}`, ""];
    if (token === ":") return [": ", ""];
    if (!token.startsWith('"')) return [token, "literal"];
    return [token, after === ":" ? "key" : "string"];
  });
}

/** @param {string} json */
export const indent = (json) => pieces(json).map(([text]) => text).join("");

/**
 * Returns whether a text is JSON on a single line, which is indented for reading and editing.
 * @param {string} text
 */
export const isOneLineJson = (text) => !text.trim().includes("\n") && isJson(text);

/**
 * Writes JSON on one line with the spacing of `model`. Returns `model` itself if only whitespace differs.
 * @param {string} json
 * @param {string} model
 */
export function oneLineLike(json, model) {
  const [tokens, old] = [tokensOf(json), tokensOf(model)];
  if (tokens.length === old.length && tokens.every((token, index) => token === old[index])) return model;
  const skeleton = model.replace(TOKEN, (token) => (token.startsWith('"') ? "s" : token));
  const spaced = tokens.map((token) => ((token === "," || token === ":") && skeleton.includes(`${token} `) ? `${token} ` : token));
  const start = model.length - model.trimStart().length;
  return model.slice(0, start) + spaced.join("") + model.slice(model.trimEnd().length);
}
