package codeq;

import java.util.Locale;

/** What an edit or a redrive does with the steps of a task. By default, only a changed payload clears them. */
public enum SavedStateRule {
    /** The next attempt receives them. */
    KEEP,
    /** All steps run again. */
    CLEAR;

    String wire() {
        return name().toLowerCase(Locale.ROOT);
    }
}
