// A terminal's screen, with the VT100 and xterm control sequences that shells, pagers and editors use. It has no I/O.

/** @typedef {{colour?: number, background?: number, bold?: boolean, underline?: boolean, inverse?: boolean}} Style Colours are 0 to 15. */
/** @typedef {{character: string, style: Style}} Cell */

const ESCAPE = "\u001b";
const SCROLLBACK_MAX = 1000;
/** A guest cannot make the screen buffer an endless control sequence. */
const SEQUENCE_MAX = 256;
/** @type {Cell} */
const BLANK = { character: " ", style: {} };

/** @param {number} value @param {number} least @param {number} most */
const clamp = (value, least, most) => Math.max(least, Math.min(value, most));

export class Screen {
  row = 0;
  /** Equals `columns` after a character in the last column, because the line wraps only when another one follows. */
  column = 0;
  /** @type {Style} */
  style = {};
  showsCursor = true;
  hasApplicationKeys = false;
  /** The lines that have scrolled off the top, oldest first. @type {Cell[][]} */
  scrollback = [];
  /** The unfinished control sequence, without its escape character. @type {string | null} */
  #sequence = null;
  #saved = [0, 0];
  /** The normal lines while a program uses the alternate screen. @type {Cell[][] | null} */
  #hidden = null;
  #top = 0;
  #bottom;

  /** @param {number} columns @param {number} rows @param {(text: string) => void} reply Sends an answer to the guest. */
  constructor(columns, rows, reply) {
    this.columns = columns;
    this.rows = rows;
    this.reply = reply;
    this.#bottom = rows - 1;
    this.lines = this.#blankLines(rows);
  }

  /** @param {string} text */
  write(text) {
    for (const character of text) {
      if (this.#sequence !== null) this.#continueSequence(this.#sequence, character);
      else if (/\p{Cc}/u.test(character)) this.#control(character);
      else this.#print(character);
    }
  }

  /** @param {number} count @returns {Cell[]} */
  #blanks(count) {
    return Array(count).fill(BLANK);
  }

  /** @param {number} count */
  #blankLines(count) {
    return Array.from({ length: count }, () => this.#blanks(this.columns));
  }

  /** @param {string} character */
  #print(character) {
    if (this.column >= this.columns) {
      this.column = 0;
      this.#lineFeed();
    }
    this.lines[this.row][this.column] = { character, style: this.style };
    this.column += 1;
  }

  /** @param {string} character */
  #control(character) {
    if (character === ESCAPE) this.#sequence = "";
    else if (character === "\r") this.column = 0;
    else if (character === "\b") this.#moveTo(this.row, Math.min(this.column, this.columns - 1) - 1);
    else if (character === "\t") this.#moveTo(this.row, this.column + 8 - (this.column % 8));
    else if ("\n\v\f".includes(character)) this.#lineFeed();
  }

  #lineFeed() {
    if (this.row !== this.#bottom) {
      this.row = Math.min(this.row + 1, this.rows - 1);
      return;
    }
    if (this.#top === 0 && !this.#hidden && this.scrollback.push(this.lines[0]) > SCROLLBACK_MAX) this.scrollback.shift();
    this.#scroll(this.#top, 1);
  }

  /** Scrolls the lines from `top` to the end of the scrolling region up, or down if `count` is negative. @param {number} top @param {number} count */
  #scroll(top, count) {
    if (top < this.#top || top > this.#bottom) return;
    const amount = Math.min(Math.abs(count), this.#bottom + 1 - top);
    const last = this.#bottom + 1 - amount;
    this.lines.splice(count > 0 ? top : last, amount);
    this.lines.splice(count > 0 ? last : top, 0, ...this.#blankLines(amount));
  }

  /** @param {number} row @param {number} column */
  #moveTo(row, column) {
    this.row = clamp(row, 0, this.rows - 1);
    this.column = clamp(column, 0, this.columns - 1);
  }

  /** @param {string} before @param {string} character */
  #continueSequence(before, character) {
    const sequence = before + character;
    this.#sequence = null;
    if (character === ESCAPE) this.#sequence = "";
    // A string, such as a window title, is ignored up to its terminator.
    else if (/^[\]P^_]/.test(sequence)) this.#sequence = /\p{Cc}/u.test(character) ? null : sequence[0];
    else if (/^(\[[ -?]*|[ -/]+)$/.test(sequence)) this.#sequence = sequence.length < SEQUENCE_MAX ? sequence : null;
    else if (sequence[0] === "[") this.#command(character, before.slice(1));
    else this.#escape(sequence);
  }

  /** @param {string} name */
  #escape(name) {
    if (name === "7") this.#saved = [this.row, this.column];
    else if (name === "8") this.#moveTo(this.#saved[0], this.#saved[1]);
    else if (name === "D") this.#lineFeed();
    else if (name === "E") this.write("\r\n");
    else if (name === "M" && this.row === this.#top) this.#scroll(this.#top, -1);
    else if (name === "M") this.#moveTo(this.row - 1, this.column);
    else if (name === "c") this.write(["[?1;1049l", "[?25h", "[m", "[r", "[2J"].map((sequence) => ESCAPE + sequence).join(""));
  }

  /** Runs a CSI sequence. @param {string} name Its last character. @param {string} text Its parameters. */
  #command(name, text) {
    const numbers = text.replace("?", "").split(";").map((part) => Number.parseInt(part, 10) || 0);
    if (text.startsWith("?")) {
      if (name === "h" || name === "l") numbers.forEach((mode) => this.#setMode(mode, name === "h"));
      return;
    }
    if (!/^[\d;:]*$/.test(text)) return;
    const { row, rows, columns } = this;
    const [count, column, line] = [numbers[0] || 1, Math.min(this.column, columns - 1), this.lines[row]];
    const width = Math.min(count, columns - column);
    switch (name) {
      case "A": return this.#moveTo(row - count, column);
      case "B": return this.#moveTo(row + count, column);
      case "C": return this.#moveTo(row, column + count);
      case "D": return this.#moveTo(row, column - count);
      case "E": return this.#moveTo(row + count, 0);
      case "F": return this.#moveTo(row - count, 0);
      case "G": return this.#moveTo(row, count - 1);
      case "d": return this.#moveTo(count - 1, column);
      case "H": case "f": return this.#moveTo(count - 1, (numbers[1] || 1) - 1);
      case "J": return this.#eraseScreen(numbers[0], column);
      case "K": return this.#eraseLine(numbers[0], column);
      case "L": return this.#scroll(row, -count);
      case "M": return this.#scroll(row, count);
      case "S": return this.#scroll(this.#top, count);
      case "T": return this.#scroll(this.#top, -count);
      case "s": return this.#escape("7");
      case "u": return this.#escape("8");
      case "m": return this.#setStyle(numbers);
      case "X":
        line.fill(BLANK, column, column + width);
        break;
      case "P":
        line.splice(column, width);
        line.push(...this.#blanks(width));
        break;
      case "@":
        line.splice(column, 0, ...this.#blanks(width));
        line.length = columns;
        break;
      case "r":
        this.#top = clamp(count - 1, 0, rows - 1);
        this.#bottom = clamp((numbers[1] || rows) - 1, this.#top, rows - 1);
        this.#moveTo(0, 0);
        break;
      case "n":
        if (count === 6) this.reply(`${ESCAPE}[${row + 1};${column + 1}R`);
        break;
    }
  }

  /** @param {number} part 0 is from the cursor on, 1 is up to the cursor, and 2 is everything. @param {number} column */
  #eraseLine(part, column) {
    this.lines[this.row].fill(BLANK, part === 0 ? column : 0, part === 1 ? column + 1 : this.columns);
  }

  /** @param {number} part As for a line. @param {number} column */
  #eraseScreen(part, column) {
    if (part > 2) return;
    this.#eraseLine(part, column);
    this.lines.slice(part === 0 ? this.row + 1 : 0, part === 1 ? this.row : this.rows).forEach((line) => line.fill(BLANK));
  }

  /** @param {number} mode @param {boolean} isOn */
  #setMode(mode, isOn) {
    if (mode === 1) this.hasApplicationKeys = isOn;
    else if (mode === 25) this.showsCursor = isOn;
    else if ([47, 1047, 1049].includes(mode) && isOn !== Boolean(this.#hidden)) {
      this.#escape(isOn ? "7" : "8");
      [this.lines, this.#hidden] = this.#hidden ? [this.#hidden, null] : [this.#blankLines(this.rows), this.lines];
    }
  }

  /** @param {number[]} codes */
  #setStyle(codes) {
    let style = { ...this.style };
    for (let at = 0; at < codes.length; at += 1) {
      const code = codes[at];
      const [tens, digit] = [Math.floor(code / 10), code % 10];
      const part = tens === 3 || tens === 9 ? "colour" : tens === 4 || tens === 10 ? "background" : null;
      if (code === 0) style = {};
      else if (code === 1 || code === 22) style.bold = code === 1;
      else if (code === 4 || code === 24) style.underline = code === 4;
      else if (code === 7 || code === 27) style.inverse = code === 7;
      else if (part && digit === 8) {
        // Of the 256 indexed colours and the RGB ones, only the first 16 are shown.
        style[part] = codes[at + 1] === 5 && codes[at + 2] < 16 ? codes[at + 2] : undefined;
        at += codes[at + 1] === 5 ? 2 : 4;
      } else if (part) style[part] = digit === 9 ? undefined : digit + (tens >= 9 ? 8 : 0);
    }
    this.style = style;
  }
}

/** @type {Record<string, string>} */
const CURSOR_KEYS = { ArrowUp: "A", ArrowDown: "B", ArrowRight: "C", ArrowLeft: "D", Home: "H", End: "F" };
/** @type {Record<string, string>} */
const ESCAPED_KEYS = {
  Escape: "", Insert: "[2~", Delete: "[3~", PageUp: "[5~", PageDown: "[6~",
  F1: "OP", F2: "OQ", F3: "OR", F4: "OS", F5: "[15~", F6: "[17~", F7: "[18~", F8: "[19~", F9: "[20~", F10: "[21~",
};
/** @type {Record<string, string>} */
const CONTROL_KEYS = { Enter: "\r", Backspace: "\u007f", Tab: "\t" };

/**
 * Returns what a terminal sends for a special key. Returns null for keys that type text, and for the browser's own shortcuts.
 * @param {{key: string, ctrlKey?: boolean, shiftKey?: boolean, altKey?: boolean, metaKey?: boolean}} event
 * @param {boolean} hasApplicationKeys
 */
export function encodeKey({ key, ctrlKey, shiftKey, altKey, metaKey }, hasApplicationKeys) {
  if (metaKey || (shiftKey && (ctrlKey || key === "Tab" || key === "Insert"))) return null;
  // Ctrl with Alt is how Windows reports AltGr, which types text.
  if (ctrlKey) return !altKey && /^[a-z[\\\] ]$/i.test(key) ? String.fromCharCode(key.charCodeAt(0) & 0x1f) : null;
  if (key in CURSOR_KEYS) return `${ESCAPE}${hasApplicationKeys ? "O" : "["}${CURSOR_KEYS[key]}`;
  if (key in ESCAPED_KEYS) return ESCAPE + ESCAPED_KEYS[key];
  if (altKey && /^[a-z.]$/.test(key)) return ESCAPE + key;
  return CONTROL_KEYS[key] ?? null;
}

/** Removes the control sequences from a serial log, as `corral log` does. @param {string} log */
export function plainText(log) {
  const [start, ...rest] = log.split(ESCAPE);
  const text = start + rest.map((part) => part.replace(/^(\[[ -?]*[@-~]?|[\]P]\P{Cc}*|[ -/]*[0-~]?)/u, "")).join("");
  return text.replace(/\r+\n?/g, "\n").replace(/[^\P{Cc}\n\t]|\p{Bidi_Control}/gu, "");
}
