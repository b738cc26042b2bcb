package codeq;

/** Cuts texts whose limits count bytes of UTF-8. */
final class Utf8 {
    private Utf8() {}

    /** Returns the line that replaces the middle of a long text. */
    static String gapLine(long bytes) {
        return "\n... " + bytes + " bytes are missing ...\n";
    }

    /** Returns where the letter begins to which a byte of UTF-8 belongs, at most the length of the text. */
    static int letterAt(byte[] text, int place) {
        int begin = Math.min(place, text.length);
        while (begin < text.length && isWithinLetter(text[begin])) {
            begin--;
        }
        return begin;
    }

    static boolean isWithinLetter(byte unit) {
        return (unit & 0xC0) == 0x80;
    }
}
