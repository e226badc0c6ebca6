// Runs before the first paint, so that the system theme does not flash before the selected one.
try {
  const theme = localStorage.getItem("shoal.theme");
  if (theme) document.documentElement.dataset.theme = theme;
} catch {
  // Storage is disabled: use the system theme.
}
