package codeq;

import java.lang.reflect.ParameterizedType;
import java.lang.reflect.Type;
import java.util.Objects;

/**
 * A generic type of a payload or a result, which a {@link Class} cannot express: <code>new
 * JsonType&lt;List&lt;Order&gt;&gt;() {}</code>.
 */
public abstract class JsonType<T> {
    final Type type;

    /** Reads the type from the declaration of the subclass. */
    protected JsonType() {
        if (!(getClass().getGenericSuperclass() instanceof ParameterizedType declared)) {
            throw CodeqException.invalid("a JsonType needs a type argument");
        }
        type = declared.getActualTypeArguments()[0];
    }

    private JsonType(Type type) {
        this.type = type;
    }

    /** Returns a type that is known only at run time, such as that of a method's parameter. */
    public static JsonType<Object> of(Type type) {
        return new JsonType<>(Objects.requireNonNull(type)) {};
    }
}
