package codeq;

/**
 * A part of an accepted request that the server has changed or ignored.
 *
 * @param field the field, as a dotted path
 * @param detail what the server did instead, and why
 */
public record ServerWarning(String field, String detail) {}
