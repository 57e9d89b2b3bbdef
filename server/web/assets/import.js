// Puts the text of the chosen rule files into the form that imports them, as one YAML document for each file.
const picker = /** @type {HTMLInputElement} */ (document.querySelector("#rule-files"));
const rules = /** @type {HTMLTextAreaElement} */ (document.querySelector("textarea[name=rules]"));

picker.addEventListener("change", async () => {
  const texts = await Promise.all(Array.from(picker.files ?? [], (file) => file.text()));
  rules.value = texts.join("\n---\n");
});
