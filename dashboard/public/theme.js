// Runs before the first paint, so that the system theme does not flash before the selected one.
try {
  const chosen = localStorage.getItem("shoal.theme");
  if (chosen) document.documentElement.dataset.theme = chosen;
} catch {
  // Storage is disabled: use the system theme.
}
