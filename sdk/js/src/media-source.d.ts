/** wukong-media.js, minified. The build writes this module, so that a bundled back end can still serve it. */
export const MEDIA_SOURCE: string;
