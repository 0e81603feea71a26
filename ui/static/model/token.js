// Tokens as users paste them.

/** Returns { token, note } or { problem }. */
export function cleanToken(pasted) {
  const token = pasted
    .replace(/\p{Cf}/gu, '')
    .replace(/^[\s"']*(authorization:|token:)?\s*(bearer\s)?/i, '')
    .replace(/\s/g, '')
    .replace(/^["']+|["']+$/g, '');
  if (!token) return { problem: 'Paste a token first.' };
  const odd = /[^!-~]/u.exec(token);
  if (odd) return { problem: `A token cannot contain "${odd[0]}". Copy it again, whole and as plain text.` };
  return { token, note: token === pasted ? '' : 'Spaces, quotes or a prefix were removed from the token.' };
}

/** The end of a JSON Web Token in milliseconds; NaN for other tokens. */
function expiry(token) {
  try {
    return JSON.parse(atob(token.split('.')[1].replaceAll('-', '+').replaceAll('_', '/'))).exp * 1000;
  } catch {
    return NaN;
  }
}

/** The likely reason of a 401. */
export function whyRejected(token, now) {
  if (!token)
    return 'The server no longer accepts your certificate. It may have expired: import a new one, or use a token.';
  const end = expiry(token);
  if (end <= now) return `The token expired on ${new Date(end).toLocaleString()}. Sign in with a new one.`;
  return 'The server does not accept the token. It may be incomplete, revoked or of another cluster.';
}
