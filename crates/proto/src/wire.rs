//! The encoding of protobuf: a message is a list of fields, each with a number, a type and a value.
//!
//! A field that has its default value is not written, unless its type is an `Option`. Unknown fields and fields of an
//! unexpected type are skipped. If a field that is not a list occurs several times, the last one counts. A list of more
//! than 65,536 messages is malformed.

/// The bytes are not a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Malformed;

impl std::fmt::Display for Malformed {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("the bytes are not a protobuf message of this type")
    }
}

impl std::error::Error for Malformed {}

/// The value of a field as received.
#[derive(Clone, Copy)]
pub enum Value<'a> {
    /// A number, or a truth value.
    Number(u64),
    /// A text, bytes, a message, or a list of numbers.
    Bytes(&'a [u8]),
    /// A type that no field here has.
    Other,
}

const NUMBER: u64 = 0;
const FIXED_64: u64 = 1;
const BYTES: u64 = 2;
const FIXED_32: u64 = 5;

/// Bytes of the length in front of a nested message. The length is known only after the message has been written, so
/// its place is reserved.
const LENGTH: usize = 4;

/// A message that borrows from `'a`.
pub trait Message<'a>: Sized + Default {
    /// Takes over the value of the field `number`.
    fn take(&mut self, number: u64, value: Value<'a>) -> Result<(), Malformed>;

    /// Appends the fields.
    fn write(&self, out: &mut Vec<u8>);

    /// Reads a message.
    ///
    /// # Errors
    /// The bytes are not such a message.
    fn read(bytes: &'a [u8]) -> Result<Self, Malformed> {
        let mut message = Self::default();
        take_fields(&mut message, bytes)?;
        Ok(message)
    }

    /// Reads a message and writes it again.
    ///
    /// # Errors
    /// The bytes are not such a message.
    fn copied(bytes: &'a [u8]) -> Result<Vec<u8>, Malformed> {
        let mut out = Vec::new();
        Self::read(bytes)?.write(&mut out);
        Ok(out)
    }
}

fn take_fields<'a>(message: &mut impl Message<'a>, mut rest: &'a [u8]) -> Result<(), Malformed> {
    while !rest.is_empty() {
        let (number, value) = take_field(&mut rest)?;
        message.take(number, value)?;
    }
    Ok(())
}

/// Splits the first field off `rest`.
#[inline]
pub(crate) fn take_field<'a>(rest: &mut &'a [u8]) -> Result<(u64, Value<'a>), Malformed> {
    let key = take_number(rest)?;
    let value = match key & 7 {
        NUMBER => Value::Number(take_number(rest)?),
        BYTES => {
            let length = usize::try_from(take_number(rest)?).map_err(|_| Malformed)?;
            Value::Bytes(rest.split_off(..length).ok_or(Malformed)?)
        }
        FIXED_64 => rest.split_off(..8).map(|_| Value::Other).ok_or(Malformed)?,
        FIXED_32 => rest.split_off(..4).map(|_| Value::Other).ok_or(Malformed)?,
        _ => return Err(Malformed),
    };
    if key >> 3 == 0 { Err(Malformed) } else { Ok((key >> 3, value)) }
}

#[inline]
fn take_number(rest: &mut &[u8]) -> Result<u64, Malformed> {
    let mut number = 0;
    for shift in (0..64).step_by(7) {
        let byte = *rest.split_off_first().ok_or(Malformed)?;
        number |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Ok(number);
        }
    }
    Err(Malformed)
}

#[inline]
fn put_number(mut number: u64, out: &mut Vec<u8>) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}

#[inline]
fn put_bytes(number: u64, bytes: &[u8], out: &mut Vec<u8>) {
    put_number(number << 3 | BYTES, out);
    put_number(bytes.len() as u64, out);
    out.extend_from_slice(bytes);
}

/// Appends a field that is a message. `write` appends the fields of that message.
pub(crate) fn nested(number: u64, out: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>)) {
    put_number(number << 3 | BYTES, out);
    let start = out.len() + LENGTH;
    out.extend_from_slice(&[0x80, 0x80, 0x80, 0]);
    write(out);
    let length = out.len() - start;
    assert!(length < 1 << (7 * LENGTH), "messages have limits far below this size");
    for (place, byte) in out[start - LENGTH..start].iter_mut().enumerate() {
        *byte |= (length >> (7 * place)) as u8 & 0x7f;
    }
}

/// Writes the elements of a list of messages, so that the caller needs no list of them.
pub struct List<'o> {
    number: u64,
    out: &'o mut Vec<u8>,
    start: usize,
}

impl<'o> List<'o> {
    pub(crate) fn new(number: u64, out: &'o mut Vec<u8>) -> List<'o> {
        let start = out.len();
        List { number, out, start }
    }

    /// Appends an element.
    pub fn add<'a>(&mut self, message: &impl Message<'a>) {
        nested(self.number, self.out, |out| message.write(out));
    }

    /// Returns the size of the elements so far, in bytes.
    pub fn size(&self) -> usize {
        self.out.len() - self.start
    }
}

/// A type that a field can have.
pub(crate) trait Field<'a> {
    /// Takes over a received value.
    fn take(&mut self, value: Value<'a>) -> Result<(), Malformed>;

    /// Appends the field.
    fn write(&self, number: u64, out: &mut Vec<u8>);
}

/// Numbers and truth values: the conversions from and to the received number.
macro_rules! numbers {
    ($($type:ty: $from:expr, $to:expr;)*) => {$(
        impl<'a> Field<'a> for $type {
            fn take(&mut self, value: Value<'a>) -> Result<(), Malformed> {
                if let Value::Number(number) = value {
                    *self = $from(number);
                }
                Ok(())
            }

            fn write(&self, number: u64, out: &mut Vec<u8>) {
                if *self != <$type>::default() {
                    Some(*self).write(number, out);
                }
            }
        }

        impl<'a> Field<'a> for Option<$type> {
            fn take(&mut self, value: Value<'a>) -> Result<(), Malformed> {
                self.get_or_insert_default().take(value)
            }

            fn write(&self, number: u64, out: &mut Vec<u8>) {
                if let Some(value) = self {
                    put_number(number << 3 | NUMBER, out);
                    put_number($to(*value), out);
                }
            }
        }

        impl<'a> Field<'a> for Vec<$type> {
            fn take(&mut self, value: Value<'a>) -> Result<(), Malformed> {
                match value {
                    Value::Number(number) => self.push($from(number)),
                    Value::Bytes(mut packed) => {
                        while !packed.is_empty() {
                            self.push($from(take_number(&mut packed)?));
                        }
                    }
                    Value::Other => {}
                }
                Ok(())
            }

            fn write(&self, number: u64, out: &mut Vec<u8>) {
                if !self.is_empty() {
                    nested(number, out, |out| self.iter().for_each(|value| put_number($to(*value), out)));
                }
            }
        }
    )*};
}

numbers! {
    u64: |number: u64| number, |value: u64| value;
    u32: |number: u64| number as u32, u64::from;
    i64: |number: u64| number as i64, |value: i64| value as u64;
    i32: |number: u64| number as i32, |value: i32| i64::from(value) as u64;
    bool: |number: u64| number != 0, u64::from;
}

/// Texts and bytes: the conversions from and to the received bytes.
macro_rules! slices {
    ($($type:ty: $from:expr, $to:expr;)*) => {$(
        impl<'a> Field<'a> for &'a $type {
            fn take(&mut self, value: Value<'a>) -> Result<(), Malformed> {
                if let Value::Bytes(bytes) = value {
                    *self = $from(bytes)?;
                }
                Ok(())
            }

            fn write(&self, number: u64, out: &mut Vec<u8>) {
                if !self.is_empty() {
                    put_bytes(number, $to(self), out);
                }
            }
        }

        impl<'a> Field<'a> for Option<&'a $type> {
            fn take(&mut self, value: Value<'a>) -> Result<(), Malformed> {
                self.get_or_insert_default().take(value)
            }

            fn write(&self, number: u64, out: &mut Vec<u8>) {
                self.iter().for_each(|value| put_bytes(number, $to(value), out));
            }
        }

        impl<'a> Field<'a> for Vec<&'a $type> {
            fn take(&mut self, value: Value<'a>) -> Result<(), Malformed> {
                if let Value::Bytes(bytes) = value {
                    self.push($from(bytes)?);
                }
                Ok(())
            }

            fn write(&self, number: u64, out: &mut Vec<u8>) {
                self.iter().for_each(|value| put_bytes(number, $to(value), out));
            }
        }
    )*};
}

slices! {
    str: |bytes: &'a [u8]| std::str::from_utf8(bytes).map_err(|_| Malformed), str::as_bytes;
    [u8]: |bytes: &'a [u8]| Ok::<_, Malformed>(bytes), |value: &'a [u8]| value;
}

impl<'a, M: Message<'a>> Field<'a> for Option<M> {
    fn take(&mut self, value: Value<'a>) -> Result<(), Malformed> {
        if let Value::Bytes(bytes) = value {
            *self = Some(M::read(bytes)?);
        }
        Ok(())
    }

    fn write(&self, number: u64, out: &mut Vec<u8>) {
        self.iter().for_each(|message| nested(number, out, |out| message.write(out)));
    }
}

/// Maximum number of messages in a list. An empty message has two bytes and becomes a struct of several hundred.
const LIST_MAX: usize = 1 << 16;

impl<'a, M: Message<'a>> Field<'a> for Vec<M> {
    fn take(&mut self, value: Value<'a>) -> Result<(), Malformed> {
        if let Value::Bytes(bytes) = value {
            if self.len() == LIST_MAX {
                return Err(Malformed);
            }
            // Messages are large, so each is read in its place.
            let index = self.len();
            self.resize_with(index + 1, M::default);
            take_fields(&mut self[index], bytes)?;
        }
        Ok(())
    }

    fn write(&self, number: u64, out: &mut Vec<u8>) {
        self.iter().for_each(|message| nested(number, out, |out| message.write(out)));
    }
}

/// Defines the messages of a package, with the numbers of their fields.
macro_rules! messages {
    ($package:literal: $($name:ident $(<$life:lifetime>)? { $($number:literal $field:ident: $type:ty,)* })*) => {
        $(
            #[derive(Clone, Debug, Default, PartialEq)]
            pub struct $name $(<$life>)? {
                $(pub $field: $type,)*
            }

            impl<'a> $crate::Message<'a> for $name $(<$life>)? {
                fn take(
                    &mut self,
                    number: u64,
                    value: $crate::wire::Value<'a>,
                ) -> std::result::Result<(), $crate::Malformed> {
                    match number {
                        $($number => $crate::wire::Field::take(&mut self.$field, value),)*
                        _ => Ok(()),
                    }
                }

                fn write(&self, out: &mut Vec<u8>) {
                    $($crate::wire::Field::write(&self.$field, $number, out);)*
                }
            }
        )*

        /// Every message of the package, except events.
        pub(crate) const MESSAGES: &[(&str, $crate::Copied)] = &[
            $((concat!($package, ".", stringify!($name)), |bytes| {
                use $crate::Message;
                $name::copied(bytes)
            }),)*
        ];
    };
}

/// Defines an event: a message that has exactly one of its fields.
macro_rules! event {
    (
        $(#[$attribute:meta])*
        $package:literal: $name:ident { $($number:literal $member:ident $(<$life:lifetime>)?,)* }
    ) => {
        $(#[$attribute])*
        #[derive(Clone, Debug, PartialEq)]
        pub enum $name<'a> {
            $($member($member $(<$life>)?),)*
        }

        impl<'a> $name<'a> {
            /// The full name of the message.
            pub(crate) const NAME: &'static str = concat!($package, ".", stringify!($name));

            /// Reads an event. Returns `None` if it is empty or of an unknown kind.
            ///
            /// # Errors
            /// The bytes are not an event.
            pub fn read(bytes: &'a [u8]) -> std::result::Result<Option<$name<'a>>, $crate::Malformed> {
                let (mut event, mut rest) = (None, bytes);
                while !rest.is_empty() {
                    event = match $crate::wire::take_field(&mut rest)? {
                        $(($number, $crate::wire::Value::Bytes(bytes)) => {
                            Some($name::$member($crate::Message::read(bytes)?))
                        })*
                        _ => event,
                    };
                }
                Ok(event)
            }

            /// Appends the event.
            pub fn write(&self, out: &mut Vec<u8>) {
                match self {
                    $($name::$member(message) => {
                        $crate::wire::nested($number, out, |out| $crate::Message::write(message, out));
                    })*
                }
            }

            /// Reads an event and writes it again.
            pub(crate) fn copied(bytes: &[u8]) -> std::result::Result<Vec<u8>, $crate::Malformed> {
                let mut out = Vec::new();
                $name::read(bytes)?.iter().for_each(|event| event.write(&mut out));
                Ok(out)
            }
        }
    };
}

pub(crate) use {event, messages};
