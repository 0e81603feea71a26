// Who is signed in. A token stays in memory, or on request in the storage of this tab.

const KEY = 'kontiki-token';

/** Browsers that block storage throw; the token then lasts until the next reload. */
function stored(use) {
  try {
    return use(sessionStorage);
  } catch {
    return null;
  }
}

export const session = {
  user: null,
  token: null,
  /** Called when the server no longer accepts the user. */
  onRejected() {},

  keptToken: () => stored((storage) => storage.getItem(KEY)),

  begin(user, keep) {
    this.user = user;
    if (keep) stored((storage) => storage.setItem(KEY, this.token));
  },

  end() {
    this.user = this.token = null;
    stored((storage) => storage.removeItem(KEY));
  },
};
