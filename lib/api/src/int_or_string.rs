//! Fields that are a number or a percentage, such as `maxUnavailable`.

use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kontiki_json::Value;

/// How a share that is no whole number is rounded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rounding {
    /// To the next greater number.
    Up,
    /// To the next smaller number.
    Down,
}

/// A text that is no percentage.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid value for IntOrString: invalid type: string is not a percentage: {0:?}")]
pub struct NotAPercentage(String);

/// Reads a field of an object; `None` if it is not set.
pub fn from_value(value: &Value) -> Option<IntOrString> {
    match value {
        Value::Null => None,
        Value::String(text) => Some(IntOrString::String(text.to_string())),
        other => {
            let number = other.as_i64().and_then(|number| i32::try_from(number).ok());
            Some(number.map_or_else(|| IntOrString::String(other.to_string()), IntOrString::Int))
        }
    }
}

/// The number itself, or the percentage of a total.
pub fn scaled(value: &IntOrString, total: i64, rounding: Rounding) -> Result<i64, NotAPercentage> {
    let text = match value {
        IntOrString::Int(number) => return Ok((*number).into()),
        IntOrString::String(text) => text,
    };
    let percent = text.strip_suffix('%').and_then(|digits| digits.parse::<i32>().ok());
    let hundredths = i64::from(percent.ok_or_else(|| NotAPercentage(text.clone()))?) * total;
    Ok(match rounding {
        Rounding::Up => (hundredths + 99).div_euclid(100),
        Rounding::Down => hundredths.div_euclid(100),
    })
}

#[cfg(test)]
mod tests {
    use kontiki_json::json;

    use super::*;

    #[test]
    fn percentages_are_rounded_as_asked() {
        let scaled = |value: Value, rounding| scaled(&from_value(&value).unwrap(), 10, rounding);
        assert_eq!(scaled(json!(3), Rounding::Up), Ok(3));
        assert_eq!(scaled(json!("25%"), Rounding::Up), Ok(3));
        assert_eq!(scaled(json!("25%"), Rounding::Down), Ok(2));
        assert_eq!(scaled(json!("100%"), Rounding::Up), Ok(10));
        let error = scaled(json!("3"), Rounding::Up).unwrap_err();
        assert_eq!(
            error.to_string(),
            r#"invalid value for IntOrString: invalid type: string is not a percentage: "3""#
        );
        assert_eq!(from_value(&Value::Null), None);
    }
}
