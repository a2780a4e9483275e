// Draws the blocks of Mermaid in the book, and draws them again when the reader changes the theme.
// The library is large, so only a page with a diagram loads it.
(() => {
    const blocks = [...document.querySelectorAll("pre > code.language-mermaid")];
    if (blocks.length === 0) return;

    // A block stays as text until its drawing is ready, and also if it cannot be drawn.
    const diagrams = blocks.map((code) => ({ source: code.textContent, element: code.parentElement }));
    const root = document.documentElement;
    let drawnTheme;
    let count = 0;

    async function draw() {
        const isDark = ["ayu", "coal", "navy"].some((name) => root.classList.contains(name));
        const theme = isDark ? "dark" : "neutral";
        if (theme === drawnTheme) return;
        drawnTheme = theme;
        // The dark theme's own notes are grey on grey.
        const themeVariables = isDark ? { noteTextColor: "#fff" } : {};
        const sequence = { mirrorActors: false, diagramMarginX: 10, actorMargin: 30, width: 130 };
        mermaid.initialize({ startOnLoad: false, suppressErrorRendering: true, theme, themeVariables, sequence });
        for (const diagram of diagrams) {
            try {
                const { svg } = await mermaid.render(`diagram-${count++}`, diagram.source);
                const drawing = document.createElement("div");
                drawing.className = "diagram";
                drawing.style.textAlign = "center";
                drawing.innerHTML = svg;
                diagram.element.replaceWith(drawing);
                diagram.element = drawing;
            } catch (error) {
                console.error(error);
            }
        }
    }

    const library = document.createElement("script");
    library.src = `${path_to_root}mermaid/mermaid.tiny.js`;
    library.onload = () => {
        new MutationObserver(draw).observe(root, { attributeFilter: ["class"] });
        draw();
    };
    document.head.append(library);
})();
