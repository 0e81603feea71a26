//! The literal syntax of values.

/// A value written as JSON. Names are expressions that give strings; values are literals or
/// expressions that can be serialized, and are only borrowed.
#[macro_export]
macro_rules! json {
    (null) => { $crate::Value::Null };
    ([]) => { $crate::Value::Array(::std::vec::Vec::new()) };
    ({}) => { $crate::Value::Object($crate::Map::new()) };
    ([$($items:tt)+]) => { $crate::Value::Array($crate::json_items!([] $($items)+)) };
    ({$($members:tt)+}) => {{
        let mut map = $crate::Map::new();
        $crate::json_members!(map [] $($members)+);
        $crate::Value::Object(map)
    }};
    ($value:expr) => { $crate::to_value(&$value).expect("the value can be written as JSON") };
}

/// Moves the items of an array, one by one, into the list of those that are done.
#[doc(hidden)]
#[macro_export]
macro_rules! json_items {
    ([$($done:expr,)*]) => { ::std::vec![$($done),*] };
    ([$($done:expr,)*] $item:tt $(, $($rest:tt)*)?) => {
        $crate::json_items!([$($done,)* $crate::json!($item),] $($($rest)*)?)
    };
    ([$($done:expr,)*] $item:expr $(, $($rest:tt)*)?) => {
        $crate::json_items!([$($done,)* $crate::json!($item),] $($($rest)*)?)
    };
}

/// Inserts the members of an object. The brackets collect a name of several tokens.
#[doc(hidden)]
#[macro_export]
macro_rules! json_members {
    ($map:ident []) => {};
    ($map:ident [$($name:tt)*] $last:tt : $value:tt $(, $($rest:tt)*)?) => {
        $map.insert($($name)* $last, $crate::json!($value));
        $crate::json_members!($map [] $($($rest)*)?);
    };
    ($map:ident [$($name:tt)*] $last:tt : $value:expr $(, $($rest:tt)*)?) => {
        $map.insert($($name)* $last, $crate::json!($value));
        $crate::json_members!($map [] $($($rest)*)?);
    };
    ($map:ident [$($name:tt)*] $next:tt $($rest:tt)+) => {
        $crate::json_members!($map [$($name)* $next] $($rest)+);
    };
}
