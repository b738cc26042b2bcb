package codeq;

import java.lang.reflect.AccessibleObject;
import java.lang.reflect.Array;
import java.lang.reflect.Constructor;
import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Method;
import java.lang.reflect.RecordComponent;
import java.lang.reflect.Type;
import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;

/**
 * The components and the canonical constructor of a record class.
 *
 * @param places the index of each component by its name
 * @param defaults the values of the components for which a text has no member
 */
record RecordShape(Class<?> type, List<Component> components, Map<String, Integer> places, Object[] defaults, Constructor<?> constructor) {
    private static final ClassValue<RecordShape> SHAPES = new ClassValue<>() {
        @Override
        protected RecordShape computeValue(Class<?> type) {
            return inspect(type);
        }
    };

    /** A component of a record. */
    record Component(String name, Type type, Method accessor) {
        Object get(Record owner) {
            try {
                return accessor.invoke(owner);
            } catch (InvocationTargetException failure) {
                throw new IllegalArgumentException(accessor + " failed: " + failure.getCause(), failure.getCause());
            } catch (IllegalAccessException impossible) {
                throw new IllegalStateException(impossible);
            }
        }
    }

    static RecordShape of(Class<?> type) {
        return SHAPES.get(type);
    }

    /** Returns the value of a type that stands for null or for an absent member. */
    static Object defaultOf(Class<?> type) {
        return type.isPrimitive() ? Array.get(Array.newInstance(type, 1), 0) : type == Optional.class ? Optional.empty() : null;
    }

    Object create(Object[] values) {
        try {
            return constructor.newInstance(values);
        } catch (InvocationTargetException failure) {
            throw new IllegalArgumentException(type.getSimpleName() + " refuses the values: " + failure.getCause(), failure.getCause());
        } catch (ReflectiveOperationException impossible) {
            throw new IllegalStateException(impossible);
        }
    }

    private static RecordShape inspect(Class<?> type) {
        var found = type.getRecordComponents();
        var types = Arrays.stream(found).map(RecordComponent::getType).toArray(Class<?>[]::new);
        try {
            var constructor = open(type, type.getDeclaredConstructor(types));
            var components = Arrays.stream(found)
                    .map(each -> new Component(name(each), each.getGenericType(), open(type, each.getAccessor())))
                    .toList();
            var places = new HashMap<String, Integer>();
            for (int place = 0; place < components.size(); place++) {
                places.putIfAbsent(components.get(place).name(), place);
            }
            return new RecordShape(type, components, places, Arrays.stream(types).map(RecordShape::defaultOf).toArray(), constructor);
        } catch (NoSuchMethodException impossible) {
            throw new IllegalStateException(impossible);
        }
    }

    private static String name(RecordComponent component) {
        var renamed = component.getAnnotation(WireName.class);
        return renamed == null ? component.getName() : renamed.value();
    }

    private static <T extends AccessibleObject> T open(Class<?> type, T member) {
        if (!member.trySetAccessible()) {
            throw new IllegalArgumentException(type.getName() + " is not accessible: open its package to the module codeq");
        }
        return member;
    }
}
